# Tests your system every night on four machines. Copy this file to .github/workflows/nightly.yml in your repository. Replace
# OWNER with the owner of the harness repository, and `make` with the command that builds your system.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *" # UTC
  workflow_dispatch:
permissions:
  contents: read
jobs:
  runs:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        shard: [1/4, 2/4, 3/4, 4/4]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: make
      - uses: OWNER/harness@v0.1.0
        with:
          file: nightly.toml
          budget: 2h
          shard: ${{ matrix.shard }}

  # Combines the four parts into one report, and fails while a failure is neither fixed nor accepted.
  report:
    needs: runs
    if: ${{ !cancelled() && needs.runs.result != 'skipped' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: OWNER/harness@v0.1.0
        with:
          merge: true
