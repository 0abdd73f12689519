# What containers can do, and a node that runs from an image.

build_image
devices=(--device /dev/net/tun --device /dev/fuse)

# Whatever `doctor` approves must run.
expect 0 '[0-9]+ of [0-9]+ faults' podman run harness doctor
expect 0 '[0-9]+ of [0-9]+ faults' podman run "${devices[@]}" harness doctor
expect 0 ' VALID' podman run "${devices[@]}" harness test --nodes 3 --time-limit 10s --seed 1 --faults kill,clock-rate
all=("${devices[@]}" --cap-add SYS_ADMIN,NET_ADMIN,SYS_PTRACE)
expect 0 '([0-9]+) of \1 faults' podman run "${all[@]}" harness doctor
expect 0 ' VALID' podman run "${all[@]}" harness test --scenario raft/own-term-commit --seed 1
expect 0 ' VALID' podman run "${all[@]}" harness test --scenario serving+power-loss --seed 1

# Two containers cannot see each other's claims to a CPU. A run moves only to an idle one, so this needs a quiet machine.
use_two_processors() { [ "$(for pid in $(pgrep -f raft-kv); do grep Cpus_allowed_list "/proc/$pid/status"; done | sort -u | grep -cv -- -)" = 2 ]; }
for _ in 1 2; do podman run --detach "${all[@]}" harness test --mode stepped --nodes 3 --faults partition --time-limit 6000s; done > /dev/null
[ "$(nproc)" = 1 ] || await use_two_processors
podman kill --all > /dev/null
echo "ok: two containers use two processors"

cp "$examples"/image/* context
"${build[@]}" --tag etcd context >> build.log 2>&1
for format in docker-archive oci-dir; do podman save --quiet --format $format --output $format etcd; done
image=(./harness test --system context/image.toml --scenario serving+power-loss --nodes 3 --seed 1)
expect 0 ' VALID' "${image[@]}" --binary docker-archive
expect 1 'INVALID' "${image[@]}" --binary docker-archive --unsafe-no-fsync

# An ordinary user, on a machine that lets everyone open the two devices.
for device in /dev/net/tun /dev/fuse; do
  cp --archive $device "/run/${device##*/}" && chmod 666 "/run/${device##*/}" && mount --bind "/run/${device##*/}" $device
done
mkdir user /run/home && cp --recursive harness context oci-dir user && chown --recursive nobody user
mount --bind user /run/home && cd /run/home
user=(setpriv --reuid nobody --regid nogroup --clear-groups env --unset XDG_CACHE_HOME HOME=/run/home)
expect 0 ' VALID' "${user[@]}" "${image[@]}" --binary oci-dir
expect 1 'INVALID' "${user[@]}" "${image[@]}" --binary oci-dir --unsafe-no-fsync

expect 255 'the limit of 40 MiB' podman run --memory 40m --memory-swap 40m harness \
  test --system etcd@3.5.16 --binary /usr/bin/etcd --nodes 3 --faults partition
