# `cargo test` and `go test`. One passes, and the other fails because a committed failure has returned.

PATH=$PWD:$PATH
# The examples select these two entries.
cat > nightly.toml <<'TOML'
entries = [
  { name = "guided", runs = 1, run.system = "mykv.toml" },
  { name = "self-test", run = { system = "raft-kv", bug = "forget-vote", faults = "kill", time-limit = "15s" } },
]
TOML
mkdir tests && cp "$examples/ci/faults.rs" tests
printf '%s\n' '[package]' 'name = "mykv"' 'edition = "2024"' '[workspace]' '[lib]' 'path = "/dev/null"' > Cargo.toml
expect 0 '1 passed' cargo test --offline --test faults

cp "$examples/ci/faults_test.go" . && echo 'module mykv' > go.mod
sed -i 's/\["--bug={bug}"\]/"--bug=no-fsync"/' mykv.toml
expect 1 INVALID harness nightly nightly.toml guided --allow-programs --shrink-budget 0
examples=(results/nightly/*/examples/*)
harness close "$(basename "${examples[0]}")" 'it is fixed'
expect 1 'has failed' env --unset XDG_CACHE_HOME go test .
