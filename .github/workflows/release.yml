# To release version 0.2.0: set it in Cargo.toml, rename "Unreleased" in CHANGELOG.md to "0.2.0", and push the tag v0.2.0.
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
      RUSTUP_TOOLCHAIN: 1.95.0
      TARGET: ${{ matrix.machine }}-unknown-linux-gnu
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
      # With static glibc, one file runs on every distribution. With musl, the simulation takes 3 to 7 times as long.
      - name: Build
        env:
          RUSTFLAGS: -C target-feature=+crt-static
          CARGO_PROFILE_RELEASE_STRIP: symbols
        run: cargo build --release --locked --package raft-harness --target "$TARGET"

      - name: Test
        run: |
          harness=target/$TARGET/release/harness
          # In an empty root directory, the program can use only itself.
          install -D "$harness" "$RUNNER_TEMP/root/harness"
          sudo chroot "$RUNNER_TEMP/root" /harness --version
          sudo "$harness" test --seed 1 --faults "$FAULTS" --results "$RUNNER_TEMP/results"

      - name: Pack
        run: |
          harness=$PWD/target/$TARGET/release/harness
          name=harness-$TARGET-$GITHUB_REF_NAME
          mkdir -p "dist/$name"/{completions,man}
          cp "$harness" README.md CHANGELOG.md LICENSE-APACHE LICENSE-MIT "dist/$name"
          {
            echo "harness contains glibc (LGPL-2.1-or-later, https://www.gnu.org/software/libc/) and the following crates."
            cargo metadata --locked --format-version 1 --filter-platform "$TARGET" |
              jq -r '.packages[] | select(.source) | [.manifest_path, .name, .version, .license] | @tsv' |
              while IFS=$'\t' read -r manifest crate version license; do
                printf '\n== %s %s: %s\n\n' "$crate" "$version" "$license"
                find "${manifest%/*}" -maxdepth 1 -type f -iregex '.*/\(licen[cs]e\|copying\|notice\).*' -exec cat {} +
              done
          } > "dist/$name/LICENSES-THIRD-PARTY"
          cd "dist/$name"
          for shell in bash zsh fish; do
            "$harness" completions "$shell" > "completions/harness.$shell"
          done
          "$harness" man > man/harness.1
          for command in $("$harness" --help | sed -n '/^Commands:/,/^$/s/^  \([a-z]\+\) .*/\1/p'); do
            "$harness" man "$command" > "man/harness-$command.1"
          done
          cd ..
          tar --create --gzip --owner 0 --group 0 --file "$name.tgz" "$name"
          sha256sum "$name.tgz" > "$name.tgz.sha256"

      - name: Build the image
        run: |
          name=harness-$TARGET-$GITHUB_REF_NAME
          docker build --tag "harness:$GITHUB_REF_NAME" --file examples/ci/Containerfile "dist/$name"
          docker run --rm --privileged "harness:$GITHUB_REF_NAME" test --seed 1 --faults "$FAULTS"
          docker run --rm "harness:$GITHUB_REF_NAME" test --seed 1
          docker save "harness:$GITHUB_REF_NAME" | gzip > "dist/$name-image.tgz"
          (cd dist && sha256sum "$name-image.tgz" > "$name-image.tgz.sha256")

      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.machine }}
          path: dist/*.tgz*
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
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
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
