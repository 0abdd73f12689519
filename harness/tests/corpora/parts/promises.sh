# Controls, a failure of a shared cluster, a failed variant and an accepted untested promise. Each has its own checkout.

# write_test NAME STEPS [FIELDS]
write_test() {
  mkdir -p mine
  printf '%s\n' "rule = 'the rule $1'" "checks = ['linearizable', 'lost-writes']" "nodes = [3]" \
    "prefers = 'workload=fresh-register'" "${3:-}" "steps = '''" "${2//; /$'\n'}" "'''" > "mine/$1.toml"
}
accept_all() {
  for name in $(jq -r '.failures[].name' results/latest/summary.json); do harness accept "$name" 'known'; done
}

# Two controls that are caught, and one that goes undetected, because its node has stored nothing that matters.
mkdir controls && cd controls
expect 0 suite raft durable-entries lease-slow-clock --jobs 1 --keep-files
cp -r "$(dirname "$(grep -l '"is_control": true' results/raft/*/runs/*/2*/plan.json | head -n 1)")" control
write_test harmless 'opening; sync at n2; restart n2; heal; until served' "control.forgets-at = 'restart n2'"
expect 2 suite ./mine --jobs 1
cd ..

# A store that crashes at its second restart, so that only a shared cluster fails. The second night accepts that.
mkdir sharing && cd sharing
cat > start <<'END'
#!/bin/sh
echo >> "$1/starts"
[ "$(wc -l < "$1/starts")" != 3 ] || { echo 'FATAL the second restart' >&2 && exit 1; }
shift
exec /srv/bin/harness raft-kv "$@"
END
chmod +x start
cat > mykv.toml <<'END'
name = "mykv"
about = "raft-kv behind a start script"
library = "etcd-raft"
client.etcd-v3.port = 2379

[node]
command = [
  "{here}/start", "{data}", "--id={id}", "--peers={members}", "--listen-client={address}:2379", "--data-dir={data}",
  "--heartbeat-ms={heartbeat_ms}", "--election-ms={election_ms}", "--seed={seed}",
]
member = "{id}={address}:2380"
restart = true
END
for name in a b; do write_test $name 'opening; restart n2; heal; until served' 'runs = 1'; done
printf '%s\n' "include = ['./mine']" "defaults.run.system = './mykv.toml'" > nightly.toml
expect 1 nightly --night 2027-01-01 --jobs 1 --shrink-budget 0 --allow-programs
accept_all
expect 0 nightly --night 2027-01-02 --jobs 1 --shrink-budget 0 --allow-programs
cd ..

# A search of variants that finds a planted bug.
mkdir variants && cd variants
cat > nightly.toml <<'END'
[[entries]]
name = "variants"
search = true
expect = "valid"
runs = 3
run = { system = "black-box", bug = "ack-before-commit", scenario = "variants", mode = "stepped", nodes = 3, rate = 20 }
END
expect 1 nightly --night 2027-01-01 --jobs 1 --shrink-budget 0 --allow-programs
cd ..

# A night in real time skips the built-in test, so its promise is untested. The second night accepts that.
mkdir untested && cd untested
cat > nightly.toml <<'END'
include = ["raft"]
defaults.run.mode = "real-time"
entries = [{ name = "calm", runs = 1, run = { nodes = 1, faults = "none", time-limit = 1, mode = "stepped" } }]
END
expect 2 nightly nightly.toml one-vote calm --night 2027-01-01 --jobs 1
accept_all
expect 0 nightly nightly.toml one-vote calm --night 2027-01-02 --jobs 1
cd ..
