#!/usr/bin/env bash
# Tests a system every night on several machines, and merges their shards when all have ended, also after a failure. Start it with
# `sbatch slurm.sh` or `bash slurm.sh`, in a directory that all machines share and that contains nightly.toml. It only submits the
# jobs; variables such as SBATCH_PARTITION and SBATCH_TIMELIMIT apply to them. `harness` must be on the PATH; `harness doctor` shows
# whether ordinary users can run it there.
#SBATCH --job-name=harness-submit
set -euo pipefail

shards=${SHARDS:-8}
budget=${BUDGET:-4h}
# The shards can start on different days, but they belong to the same night.
night=${NIGHT:-$(date -u +%F)}
export SBATCH_TIMELIMIT=${SBATCH_TIMELIMIT:-05:00:00}

# The history has all that later nights need.
[ ! -d results/nightly ] || find results/nightly -maxdepth 1 -name '2???-??-??*' -mtime +30 -exec rm -r {} +
find . -maxdepth 1 -name 'slurm-*.out' -mtime +30 -delete

# Each shard needs a machine of its own, because it uses all CPUs. A shard that is queued again continues its journal.
array=$(sbatch --parsable --job-name=harness-nightly --array="1-$shards" --nodes=1 --exclusive --requeue \
  --wrap="exec harness nightly --allow-programs --budget $budget --night $night --shard \$SLURM_ARRAY_TASK_ID/$shards")
sbatch --job-name=harness-report --dependency="afterany:${array%%;*}" \
  --wrap="exec harness report results/nightly/$night-*of$shards"
