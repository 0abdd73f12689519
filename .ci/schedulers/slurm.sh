# Two nights of three shards. In the first, one shard is killed for good, and another is queued again.

hostname localhost
mkdir -p state spool /run/munge
mungekey --create --keyfile munge.key
munged --force --key-file "$PWD/munge.key" --log-file "$PWD/munge.log" --seed-file "$PWD/munge.seed" 2> /dev/null
export SLURM_CONF=$PWD/slurm.conf
cat > slurm.conf <<END
ClusterName=test
SlurmctldHost=localhost(127.0.0.1)
StateSaveLocation=$PWD/state
SlurmdSpoolDir=$PWD/spool
ProctrackType=proctrack/linuxproc
AuthInfo=cred_expire=5
SchedulerParameters=sched_interval=1,batch_sched_delay=0
NodeName=localhost NodeAddr=127.0.0.1 CPUs=$(nproc)
PartitionName=all Nodes=ALL Default=YES
END
slurmctld -D > slurmctld.log 2>&1 &
slurmd -D > slurmd.log 2>&1 &
is_idle() { sinfo --noheader | grep -q idle && [ -z "$(squeue --noheader)" ]; }
await is_idle

mkdir -p results/nightly/2020-01-01-1of3 && touch -d 2020-01-01 results/nightly/2020-01-01-1of3
mkdir bin && install /dev/stdin bin/harness <<END
#!/bin/sh
[ "\$1" != nightly ] || set -- "\$@" --jobs 1
exec "$PWD/harness" "\$@"
END
export SHARDS=3 PATH=$PWD/bin:$PATH
NIGHT=$first sbatch "$examples/ci/slurm.sh"
await has_run $first-2of3
pkill -KILL -f -- 'harness nightly .*--shard 2/3'
await has_run $first-3of3
scontrol requeue 2_3
await is_idle
NIGHT=$second sbatch "$examples/ci/slurm.sh"
await is_idle

[ ! -e results/nightly/2020-01-01-1of3 ] || fail "old results remain"
expect 0 'continuing after' cat slurm-2_3.out
python3 "$here/nights.py" results/nightly $first $second --lost 2/3
