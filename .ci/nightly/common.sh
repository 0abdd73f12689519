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

# reproduce SUITE [ENTRY]…
#
# Runs a suite whose entries must each show a bug. On real processes that is a matter of chance, and so is an overloaded machine,
# so an entry that missed its bug or was inconclusive gets two more attempts with other seeds. Each prints a warning.
# An unexpected violation, any other doubt and an error fail at once, and are never attempted again.
reproduce() {
  local suite=$1 entries=("${@:2}") seed=() attempt status summary
  for attempt in 1 2 3; do
    status=0
    harness suite "$suite" "${entries[@]}" "${seed[@]}" --results "$results/$attempt" || status=$?
    if [ $status != 2 ] || [ $attempt = 3 ]; then
      return $status
    fi
    summary=$(echo "$results/$attempt"/*/*-1of1/summary.json)
    if [ "$(jq '.failures | length' "$summary")" != 0 ]; then
      return $status
    fi
    # The name of a case is that of its entry, followed by a comma and its variation.
    mapfile -t entries < <(
      jq -r '.cases[] | select(.outcome | IN("missed", "untested", "unknown")) | .name' "$summary" | cut -d , -f 1 | uniq
    )
    echo "::warning::attempt $attempt of 3 missed the bug or was inconclusive: ${entries[*]}"
    seed=(--seed $((attempt * 1000)))
  done
}
