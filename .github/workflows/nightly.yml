# Each job is one command. CONTRIBUTING.md shows how to run them on your machine.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  debian:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: runs, script: .ci/nightly/runs }
          - { name: tests, script: .ci/nightly/tests }
          - { name: released, script: .ci/tier download --release }
          - { name: finds, script: .ci/nightly/finds }
          - { name: conformance, script: .ci/nightly/conformance }
          - { name: simulation, script: .ci/nightly/simulation }
          - { name: designs, script: .ci/nightly/designs }
          - { name: mutants, script: .ci/nightly/mutants }
          - { name: browser, script: .ci/nightly/browser }
          - { name: checkers, script: .ci/nightly/checkers }
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: docker build --tag nightly --file .ci/nightly/Containerfile .ci/nightly

      # A cache cannot be changed. So each night saves a new one, and the next night restores the newest.
      - name: Restore the history of the nights
        if: matrix.name == 'runs'
        uses: actions/cache/restore@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: results/nightly/history
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nights-

      - run: docker run --rm --init --privileged --shm-size 2g --volume "$PWD:/harness" nightly ${{ matrix.script }}
        timeout-minutes: 335

      - name: Collect the results
        if: always()
        run: |
          sudo chown --recursive "$USER" results
          tar --create --gzip --file results.tgz --exclude '*-1of1/runs' results
          find results -path '*-1of1/summary.md' -exec cat {} + >> "$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        if: always()
        with:
          name: ${{ matrix.name }}
          path: |
            results.tgz
            checkers/fuzz/artifacts
          overwrite: true
          retention-days: 30
      - name: Save the history of the nights
        if: always() && matrix.name == 'runs'
        uses: actions/cache/save@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: results/nightly/history
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}

  # Clock faults and stepped runs on an emulated ARM machine. The compiler is the oldest that Cargo.toml allows.
  arm:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    timeout-minutes: 90
    env:
      RUSTUP_TOOLCHAIN: 1.100.0
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target aarch64-unknown-linux-gnu
      - run: apt-get update && apt-get install --yes qemu-system-arm gcc-aarch64-linux-gnu cpio
      # Debian's Go is too old.
      - run: curl --fail --location https://go.dev/dl/go1.27.5.linux-amd64.tar.gz | tar --extract --gzip --directory /usr/local
      - run: echo /usr/local/go/bin >> "$GITHUB_PATH"
      - run: bash .ci/arm

  # Stepped runs and clock faults on a kernel that forbids all that it can.
  kernel:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: apt-get update && apt-get install --yes qemu-system-x86 busybox-static cpio debian-archive-keyring
      - run: bash .ci/kernel
