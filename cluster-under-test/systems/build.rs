//! Embeds the bundled descriptions of `bundled/`, and the text files in their directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

const DIRECTORY: &str = "bundled";
/// The name of each file is the name of its system. The order is that of `harness list`.
const BUNDLED: &[&str] = &[
    "raft-kv/raft-kv.toml",
    "raft-kv/bully.toml",
    "black-box/black-box.toml",
    "etcd/etcd.toml",
    "redis/redis.toml",
    "redis/valkey.toml",
    "zookeeper/zookeeper.toml",
    "nats/nats.toml",
    "ovsdb/ovsdb.toml",
    "pysyncobj/pysyncobj.toml",
    "dqlite/dqlite.toml",
    "rabbitmq/rabbitmq.toml",
    "kafka/kafka.toml",
    "mongodb/mongodb.toml",
    "mysql/mysql.toml",
    "patroni/patroni.toml",
    "kubernetes/kubernetes.toml",
    "consul/consul.toml",
    "vault/vault.toml",
    "sofa-jraft/sofa-jraft.toml",
    "quorum/quorum.toml",
];

fn main() -> io::Result<()> {
    let mut files = Vec::new();
    for directory in BUNDLED.iter().filter_map(|path| Path::new(path).parent()).collect::<BTreeSet<_>>() {
        let path = Path::new(DIRECTORY).join(directory);
        println!("cargo::rerun-if-changed={}", path.display());
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            // Deeper directories and binary files, such as Python's byte code, are not part of a system.
            files.extend(
                fs::read_to_string(entry.path()).map(|text| (directory.join(entry.file_name()), text)),
            );
        }
    }
    files.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let code = format!("const BUNDLED: &[&str] = &{BUNDLED:?};\nconst FILES: &[(&str, &str)] = &{files:?};");
    fs::write(out.join("bundled.rs"), code)
}
