# The book's Docker commands as they are printed, and the advice that the harness gives in a container.

export DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG=$PWD/client DOCKER_BUILDKIT=0
"$cache/dockerd" --data-root "$PWD/store" --iptables=false --ip-forward=false --bridge=none \
  > dockerd.log 2>&1 &
await docker info
docker import "$cache/debian.tar" debian:trixie-slim > build.log

# The commands expect a checkout in which .ci/archive has run.
cp --recursive "$examples" examples
install -D harness target/dist/archive/bin/harness
mapfile -t commands < <(sed -n 's/^\$ \(docker .*\)/\1/p' "$here"/../../docs/*.md)
containers=()
for command in "${commands[@]}"; do
  echo "\$ $command"
  if [[ $command = *' harness doctor' ]]; then
    expect 0 ' ([0-9]+) of \1 faults' bash -c "$command"
    containers+=("${command% harness doctor}")
  else
    bash -c "$command" >> build.log 2>&1 || fail "$(tail build.log)"
  fi
done
[ ${#containers[@]} = 2 ] || fail "the book must have a command with --privileged, and one with the minimal flags"
read -ra privileged <<< "${containers[0]}"
read -ra minimal <<< "${containers[1]}"

image=(--volume "$PWD/examples/image:/image" harness test --system /image/image.toml
  --nodes 1 --faults none --time-limit 2 --workload set)
expect 0 ' VALID' "${privileged[@]}" "${image[@]}"
expect 0 ' VALID' "${minimal[@]}" harness test --scenario raft/own-term-commit --seed 1
expect 255 'pivot_root' "${minimal[@]}" "${image[@]}"
expect 0 ' VALID' "${minimal[@]}" --security-opt seccomp=unconfined "${image[@]}"

expect 0 'help: .*docker run --privileged' docker run --rm harness doctor
expect 0 'which the machine lacks' docker run --rm --user 1000 --workdir /tmp harness \
  test --runs 2 --jobs 1 --nodes 3 --faults kill --time-limit 6
# Stepped runs need no flag.
suite=(docker run --rm --user 1000 --workdir /tmp harness suite raft durable-vote --jobs 1 --shrink-budget 0)
expect 0 '1 test passed' "${suite[@]}"
expect 1 '1 test failed' "${suite[@]}" --bug forget-vote

# The harness is process 1 here. After `docker stop`, it must still give its verdict.
docker run --detach --name long harness test --nodes 1 --faults none --time-limit 10m > /dev/null
await docker exec long grep -q '"type":"ok"' results/latest/history.jsonl
docker stop long > /dev/null
expect 0 'UNKNOWN' docker logs long
