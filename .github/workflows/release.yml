# RELEASING.md has the steps that come before the tag.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, machine: x86_64 }
          - { runner: ubuntu-24.04-arm, machine: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
      NAME: harness-${{ matrix.machine }}-unknown-linux-gnu-${{ github.ref_name }}
      FAULTS: kill,partition,torn-write,clock-step
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false

      - name: Compare the versions
        run: |
          version=${GITHUB_REF_NAME#v}
          grep "^version = \"$version\"" Cargo.toml || { echo "::error::the version in Cargo.toml is not $version"; exit 1; }
          grep "^## $version" CHANGELOG.md || { echo "::error::CHANGELOG.md has no section $version"; exit 1; }

      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/archive

      - name: Test the archive
        run: |
          tar --extract --file "target/dist/$NAME.tgz" --directory "$RUNNER_TEMP"
          cd "$RUNNER_TEMP/$NAME"
          # In an empty root directory, the program can use only itself.
          sudo chroot bin /harness --version
          bin/harness test --seed 1
          sudo bin/harness test --seed 1 --faults "$FAULTS" --results "$RUNNER_TEMP/results"

      - name: Build the image
        working-directory: target/dist
        run: |
          docker build --tag "harness:$GITHUB_REF_NAME" --file "$NAME/examples/ci/Containerfile" "$NAME/bin"
          docker run --rm --privileged "harness:$GITHUB_REF_NAME" test --seed 1 --faults "$FAULTS"
          docker run --rm "harness:$GITHUB_REF_NAME" test --seed 1
          docker save "harness:$GITHUB_REF_NAME" | gzip > "$NAME-image.tgz"
          sha256sum "$NAME-image.tgz" > "$NAME-image.tgz.sha256"

      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: ${{ matrix.machine }}
          path: target/dist/*.tgz*
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write # creates the release
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          path: dist
          merge-multiple: true
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # The section of this version in the changelog.
          awk -v version="${GITHUB_REF_NAME#v}" '/^## / { found = $2 == version; next } found' CHANGELOG.md > dist/notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file dist/notes.md dist/*.tgz dist/*.sha256
