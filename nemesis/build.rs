//! Stops the build on unsupported targets, before the compiler reports each missing system call.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=harness needs Linux: build it in a container, such as the one in .devcontainer/"
        );
    }
    if std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|library| library == "musl") {
        println!(
            "cargo::error=harness does not support musl: build it with glibc, where .ci/archive makes a static program"
        );
    }
    if std::env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|name| name != "x86_64" && name != "aarch64") {
        println!(
            "cargo::error=harness needs x86-64 or aarch64; a port begins in nemesis/src/clock/node/arch/"
        );
    }
}
