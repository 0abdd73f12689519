name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.95.0
  # The URL of a Debian mirror, from a variable of the repository. Ubuntu's apt knows none.
  HARNESS_DEBIAN_MIRROR: ${{ vars.HARNESS_DEBIAN_MIRROR }}
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    outputs:
      night: ${{ steps.date.outputs.night }}
    steps:
      - id: date
        run: echo "night=$(date -u +%F)" >> "$GITHUB_OUTPUT"
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --release --locked
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: harness
          path: |
            target/release/harness
            target/release/self-test
          if-no-files-found: error
      # All shards must test the same programs.
      - run: bash .ci/build-examples && tar --create --file examples.tar examples/*/kv
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: examples
          path: examples.tar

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
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: harness
          path: target/release
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: examples
      - run: tar --extract --file examples.tar
      - uses: ./
        with:
          night: ${{ needs.build.outputs.night }}
          binary: target/release/harness
          file: .ci/nightly.toml
          budget: 2h
          shard: ${{ matrix.shard }}

  report:
    needs: runs
    if: ${{ !cancelled() && needs.runs.result != 'skipped' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: harness
          path: target/release
      - uses: ./
        with:
          binary: target/release/harness
          merge: true

  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # The runner has conda, Go, Java and Maven.
      - name: Keys that sign Debian's packages
        if: ${{ !cancelled() }}
        run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring
      # As root, for the same reason as in ci.yml.
      - name: Long sweeps, and runs of released systems, which are downloaded
        if: ${{ !cancelled() }}
        run: sudo -E env "PATH=$PATH" "HOME=$HOME" bash .ci/second-tier
        env:
          HARNESS_TESTS_REQUIRE: links packets disks clocks steps
      - name: Each scenario for a released system reproduces its bug
        if: ${{ !cancelled() }}
        run: sudo -E env "PATH=$PATH" "HOME=$HOME" cargo run --release --locked -- suite finds

  # The clocks on an emulated ARM machine. The compiler is the oldest that Cargo.toml allows.
  arm:
    runs-on: ubuntu-24.04
    container: rust:1.94-bookworm
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: 1.94.0
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu
      - run: apt-get update && apt-get install --yes qemu-system-arm gcc-aarch64-linux-gnu cpio golang-go
      - run: bash .ci/arm

  # Every planted bug must be found, and the correct system must cause no alarm.
  bugs:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: harness
      - run: chmod +x self-test
      - run: ./self-test matrix
      - if: ${{ !cancelled() }}
        run: ./self-test simulate --seed "${GITHUB_RUN_NUMBER}000000" --runs 200000

  real-bugs:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    strategy:
      fail-fast: false
      matrix:
        search: [exposing, black-box]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: harness
          path: target/release
      - run: chmod +x target/release/*
      - run: sudo env "PATH=$PWD/target/release:$PATH" bash .ci/nightly-bugs ${{ matrix.search }}

  # The reports of the saved failures, in a browser.
  browser:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: harness
          path: target/release
      - run: |
          chmod +x target/release/*
          target/release/harness report harness/tests/records/*/
          # The planted bugs leave examples of most kinds of violations.
          for bug in $(target/release/harness list bugs | awk '/^  [a-z]/ { print $1 }'); do
            target/release/self-test simulate --bug "$bug" --runs 30 || [ $? -le 2 ]
          done
          for series in harness/tests/series/*/; do
            target/release/harness report "$series" --results "results/$(basename "$series")" || [ $? -le 2 ]
          done
          target/release/harness compare --a pre-vote=off --b pre-vote=on --scenario isolated-follower-returns --runs 1
          python3 harness/tests/browser/report.py results/{saved,simulated}/*/report.html results/{compare,*/*}/*/index.html

  checkers:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked cargo-fuzz --version 0.13.1
      - run: bash .ci/nightly-fuzz
