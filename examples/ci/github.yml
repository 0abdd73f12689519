# Tests your system every night on four machines. Copy this file to .github/workflows/nightly.yml in your repository. Replace
# OWNER with the owner of the harness repository, `make` with the command that builds your system, and `mykv` with what it makes.
# Replace each REVISION with the same full commit ID of the harness. To upgrade, read "Upgrading" in its CHANGELOG.md, and
# change that ID.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *" # UTC
  workflow_dispatch:
permissions:
  contents: read
  # If the cache has lost the history of the nights, the action takes it from the last night's artifact.
  actions: read
jobs:
  # Two builds rarely give the same bytes, and only shards of the same programs can be merged.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    outputs:
      # A shard that is run again on the next day still belongs to this night.
      night: ${{ steps.date.outputs.night }}
    steps:
      - id: date
        run: echo "night=$(date -u +%F)" >> "$GITHUB_OUTPUT"
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: make
      - run: cargo +stable install --locked --git https://github.com/OWNER/harness --rev REVISION --root .harness raft-harness
      # An artifact loses the permissions of its files, but an archive keeps them.
      - run: tar --create --file system.tar mykv .harness
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: system
          path: system.tar
          overwrite: true
          retention-days: 7

  runs:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        shard: [1/4, 2/4, 3/4, 4/4]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: system
      - run: tar --extract --file system.tar
      - uses: OWNER/harness@REVISION
        with:
          binary: .harness/bin/harness
          file: nightly.toml
          night: ${{ needs.build.outputs.night }}
          budget: 2h
          shard: ${{ matrix.shard }}

  # Combines the four parts into one report, and fails while a failure is neither closed nor accepted.
  # It also follows shards that have timed out, so that their failures reach the history.
  report:
    needs: runs
    if: always() && needs.runs.result != 'skipped'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: system
      - run: tar --extract --file system.tar
      - uses: OWNER/harness@REVISION
        with:
          binary: .harness/bin/harness
          merge: true
