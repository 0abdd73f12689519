# shellcheck shell=bash
# The beginning of each job that needs `harness` and `self-test`. It builds them, unless the first arguments are `--programs DIR`,
# and puts them on the PATH. The job continues in the root of the repository.
set -euo pipefail

programs=
if [ "${1:-}" = --programs ]; then
  programs=$(realpath "$2")
  shift 2
fi
cd "$(dirname "$0")/../.."
if [ -z "$programs" ]; then
  cargo build --release --locked --target-dir target
fi
PATH=${programs:-$PWD/target/release}:$PATH

# A new directory, because in that of an earlier job, the harness would continue the earlier series.
results=results/$(basename "$0")-$(date -u +%Y%m%dT%H%M%S)
