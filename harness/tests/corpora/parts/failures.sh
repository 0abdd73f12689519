# Single runs, suites and nights, with failures that are open, accepted and closed.

# A user's own system: raft-kv behind a description, with a bug that a later commit fixes.
cat > mykv.toml <<'END'
name = "mykv"
about = "raft-kv behind a description"
library = "etcd-raft"
version = "1.0"
client.etcd-v3.port = 2379

[node]
command = [
  "/proc/self/exe", "raft-kv", "--id={id}", "--peers={members}", "--listen-client={address}:2379", "--data-dir={data}",
  "--heartbeat-ms={heartbeat_ms}", "--election-ms={election_ms}", "--seed={seed}", "--bug=ack-before-commit",
]
member = "{id}={address}:2380"
env.LICENCE = "a-secret-licence"
END

# The files of `init`.
mkdir init && cp mykv.toml init && (cd init && harness init --system ./mykv.toml)

# A stepped failure, a lone history and a saved run.
options=(--scenario leader-cut-off --mode stepped --nodes 3 --rate 10 --concurrency 6 --seed 1)
expect 1 test --system ./mykv.toml "${options[@]}"
cp results/latest/history.jsonl bug.jsonl
harness report results/latest --save lost-write
cp -rL results/latest failure
rm -r results/mykv@* results/latest

# Built-in tests, and a failed combination of one.
expect 1 suite raft one-vote own-term-commit replaced-write --bug ack-before-commit --runs 1 --jobs 1
expect 1 suite raft in-flight/write+majority+gives-up+appends --bug timeout-means-failure --jobs 1 --shrink-budget 0

# A user's folder of tests, some of which find the bug of mykv.
mkdir -p my-tests/shared
cat > my-tests/suite.toml <<'END'
about = "the tests of mykv"
order = ["only-copy", "lonely-write"]
END
cat > my-tests/only-copy.toml <<'END'
rule = "an acknowledged entry survives a restart"
checks = ["linearizable", "lost-writes"]
scenario = "shared/steps.toml"
END
cat > my-tests/shared/steps.toml <<'END'
[follower-restarts]
nodes = [3]
steps = """
opening
write 1 at n1
deliver n1<->n2 until commit
restart n2
heal
until served
"""
END
cat > my-tests/lonely-write.toml <<'END'
rule = "a write needs a majority"
checks = ["linearizable", "lost-writes"]
requires = "rate=10,concurrency=6"
nodes = [3]
steps = """
partition <victim>
wait 3
<ending>
until served
"""

[[alternatives]]
leader = { about = "the leader is cut off", parts.victim = "leader" }
follower = { about = "a follower is cut off", parts.victim = "follower" }

[[alternatives]]
returns = { about = "it returns", parts.ending = "heal" }
restarts = { about = "all nodes restart", parts.ending = "kill all\nwait 0.2\nheal" }
END
expect 1 suite ./my-tests --system ./mykv.toml --jobs 1 --shrink-budget 0

# A night of these tests in a checkout of its own, whose failures stay open.
mkdir own-tests && cp -r mykv.toml my-tests own-tests && cd own-tests
cat > nightly.toml <<'END'
include = ["./my-tests"]
defaults.run.system = "./mykv.toml"

[[entries]]
name = "quiet"
runs = 1
run = { faults = "none", mode = "stepped", nodes = 3, rate = 10, time-limit = 2 }
END
expect 1 nightly --night 2027-01-01 --jobs 1 --shrink-budget 0 --allow-programs
cd ..

# Two nights in two shards each. Between them, one failure is accepted and another is fixed and closed.
cat > nightly.toml <<'END'
[defaults]
runs = 2
expect = "valid"
run = { scenario = "leader-cut-off", mode = "stepped", nodes = 3, rate = 10, concurrency = 6 }

[[entries]]
name = "open"
run.bug = "ack-before-commit"

[[entries]]
name = "accepted"
run = { bug = "stale-read", check-quorum = "off" }

[[entries]]
name = "closed"
run.system = "./mykv.toml"
END
night() {
  for shard in 1/2 2/2; do
    harness nightly --night "$1" --shard $shard --jobs 1 --shrink-budget 0 --allow-programs || true
  done
  expect 1 report results/nightly/"$1"-?of2
}
names() { jq -r --arg case "$1" '.failures[] | select(.case == $case) | .name' results/nightly/2027-01-01/summary.json; }

night 2027-01-01
for name in $(names accepted); do harness accept "$name" 'a known bug'; done
for name in $(names closed); do harness close "$name" 'fixed'; done
sed -i 's/ "--bug=ack-before-commit",//' mykv.toml
night 2027-01-02
