# What the tests share. Each begins in an empty directory, with the program under test in $HARNESS.

cp "$HARNESS" harness
cp "$examples/../cluster-under-test/systems/bundled/black-box/black-box.toml" mykv.toml
# A night ends after these runs, not after its budget. A shard performs its two runs in turn, so it can be killed between them.
echo 'entries = [{ name = "search", runs = 6, run.system = "mykv.toml" }]' > nightly.toml
export XDG_CACHE_HOME=$PWD/cache
first=2026-12-01
second=2026-12-02

fail() { echo "error: $*" && exit 1; }

# Waits until a command succeeds.
await() {
  for _ in $(seq 1200); do "$@" > /dev/null 2>&1 && return || sleep 0.5; done
  fail "this has not succeeded within ten minutes: $*"
}

# expect STATUS PATTERN COMMAND…
expect() {
  local status=0
  "${@:3}" > output.txt 2>&1 || status=$?
  [ $status = "$1" ] && grep -Eq "$2" output.txt || fail "${*:3}: expected status $1 and '$2', but got $status and: $(cat output.txt)"
  echo "ok: $(grep -E -m1 "$2" output.txt)"
}

# Whether the journal of this shard has a finished run.
has_run() { grep -q '"unit":[0-9]' "results/nightly/$1/journal.jsonl"; }

# Builds the image localhost/harness from examples/ci/Containerfile.
build_image() {
  export CONTAINERS_STORAGE_CONF=$PWD/storage.conf CONTAINERS_CONF=$PWD/containers.conf
  printf '%s\n' '[storage]' 'driver = "overlay"' "graphroot = '$PWD/store'" 'runroot = "/run/store"' > storage.conf
  # The usual limits of a container may exceed those of this process.
  local files="nofile=$(ulimit -Hn):$(ulimit -Hn)" processes=nproc=4096:4096
  printf '%s\n' '[engine]' 'cgroup_manager = "cgroupfs"' 'events_logger = "none"' \
    '[containers]' "default_ulimits = ['$files', '$processes']" 'netns = "none"' > containers.conf
  build=(podman build --quiet --network=none --pull=never --layers=false --ulimit "$files" --ulimit "$processes")
  podman import --quiet --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' "$cache/debian.tar" debian:trixie-slim
  mkdir context && cp harness mykv.toml nightly.toml context
  "${build[@]}" --tag harness --file "$examples/ci/Containerfile" context
} > build.log 2>&1
