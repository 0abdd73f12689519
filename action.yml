name: harness nightly
description: Runs Raft clusters with injected faults, and fails while a failure is neither closed nor accepted.
branding:
  icon: moon
  color: blue
inputs:
  binary:
    description: "Path of the program `harness`. Without this or `version`, the action builds it from its own source, which takes minutes."
  version:
    description: Tag of a release of the harness to download.
  file:
    description: "File that lists the entries of the night. Default: nightly.toml, which `harness init` writes. `nightly` names the built-in night of raft-kv."
  budget:
    description: Time for the whole night, such as 90m or 2h.
    default: 1h
  shard:
    description: Part of the night that this job runs, such as 2/4. All parts need the same `binary` or `version`, and a last job with `merge` must combine them.
    default: 1/1
  night:
    description: "Date of the night, such as 2026-12-22. All shards need the same one, also if they start after midnight. Default: today in UTC."
  merge:
    description: With `true`, the action combines the shards of this workflow run, and tests nothing.
    default: "false"
  history:
    description: Directory in which nights keep their failures. Two nightlies in one repository need different directories, which also give their artifacts different names.
    default: results/nightly/history
runs:
  using: composite
  steps:
    - name: Install
      shell: bash
      env:
        BINARY: ${{ inputs.binary }}
        VERSION: ${{ inputs.version }}
        SHARD: ${{ inputs.shard }}
        # Empty if a workflow of this repository runs the action.
        REPOSITORY: ${{ github.action_repository || github.repository }}
      run: |
        mkdir -p "$RUNNER_TEMP/harness/bin"
        if [ -n "$BINARY" ]; then
          install "$BINARY" "$RUNNER_TEMP/harness/bin/harness"
        elif [ -n "$VERSION" ]; then
          archive=harness-$(uname -m)-unknown-linux-gnu-$VERSION.tgz
          url=$GITHUB_SERVER_URL/$REPOSITORY/releases/download/$VERSION/$archive
          cd "$RUNNER_TEMP"
          curl --fail --fail-early --silent --show-error --location --retry 3 --remote-name "$url" --remote-name "$url.sha256"
          sha256sum --check "$archive.sha256"
          tar --extract --file "$archive" --strip-components 1 --directory harness
        elif [[ $SHARD != */1 ]]; then
          echo "::error::shards of different builds cannot be merged; build the harness once and set 'binary', as in examples/ci/github.yml"
          exit 254
        else
          cd "$GITHUB_ACTION_PATH"
          toolchain=$(awk -F '"' '/^rust-version = / { print $2 }' Cargo.toml)
          rustup toolchain install "$toolchain" --profile minimal
          cargo "+$toolchain" install --locked --path harness --root "$RUNNER_TEMP/harness"
        fi

    - name: Name the artifacts
      id: names
      shell: bash
      env:
        SHARD: ${{ inputs.shard }}
        HISTORY: ${{ inputs.history }}
      run: |
        night=nightly
        if [ "$HISTORY" != results/nightly/history ]; then
          night=nightly.$(printf %s "$HISTORY" | tr -cs A-Za-z0-9 _).$(sha256sum <<< "$HISTORY" | cut -c -6)
        fi
        if [[ $SHARD = */1 ]]; then own=$night; else own=$night-${SHARD/\//of}; fi
        printf '%s\n' "night=$night" "own=$own" >> "$GITHUB_OUTPUT"

    # A cache cannot be changed. So each run saves a new one, and the next run restores the newest.
    - name: Restore the history from the cache
      id: cache
      uses: actions/cache/restore@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        path: ${{ inputs.history }}
        key: harness-history-${{ github.run_id }}-${{ github.run_attempt }}
        restore-keys: harness-history-

    - name: Restore what the cache lacks
      shell: bash
      env:
        HISTORY: ${{ inputs.history }}
        NAME: ${{ steps.names.outputs.night }}
        IS_WHOLE: ${{ steps.names.outputs.own == steps.names.outputs.night }}
        CACHED: ${{ steps.cache.outputs.cache-matched-key }}
        TOKEN: ${{ github.token }}
        DEFAULT_BRANCH: ${{ github.event.repository.default_branch }}
      run: bash "$GITHUB_ACTION_PATH/.github/action/restore"

    - name: Download the shards
      if: inputs.merge == 'true'
      uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
      with:
        pattern: ${{ steps.names.outputs.night }}-*of*
        path: ${{ runner.temp }}/shards/${{ steps.names.outputs.night }}
        merge-multiple: true

    - name: Run
      id: run
      shell: bash
      env:
        FILE: ${{ inputs.file }}
        BUDGET: ${{ inputs.budget }}
        SHARD: ${{ inputs.shard }}
        NIGHT: ${{ inputs.night }}
        MERGE: ${{ inputs.merge }}
        HISTORY: ${{ inputs.history }}
        NAME: ${{ steps.names.outputs.night }}
      run: |
        if [ "$MERGE" = true ]; then
          set -- report "$RUNNER_TEMP/shards/$NAME"/*/*of*/
        else
          set -- nightly ${FILE:+"$FILE"} --allow-programs --budget "$BUDGET" --shard "$SHARD" ${NIGHT:+--night "$NIGHT"}
          # The job that merges the shards writes the summary.
          if [[ $SHARD != */1 ]]; then unset GITHUB_STEP_SUMMARY; fi
        fi
        set -- "$RUNNER_TEMP/harness/bin/harness" "$@" --history "$HISTORY"
        # As root if possible: on Ubuntu, AppArmor denies ordinary users the namespaces that packet and disk faults need.
        # The variables are named one by one, because sudo-rs ignores `-E`.
        if [ "$(id -u)" -ne 0 ] && sudo -n true 2>/dev/null; then
          set -- sudo --preserve-env="$(compgen -e | paste -sd ,)" env "PATH=$PATH" "$@"
        fi
        mkdir -p results
        # It must not lead to an earlier night of this job if this one fails to begin.
        if [ -L results/latest ]; then rm results/latest; fi
        exec "$@"

    # The next steps also follow a red night, a timeout and a cancellation. The harness stores each new failure
    # at once, so the history has it even then.
    - name: Collect the results
      if: always() && steps.run.outcome != 'skipped'
      shell: bash
      env:
        HISTORY: ${{ inputs.history }}
      run: |
        sudo -n chown -R "$(id -u)" results "$HISTORY" 2>/dev/null || true
        bash "$GITHUB_ACTION_PATH/.github/action/collect" "$RUNNER_TEMP/harness/upload"

    - name: Save the history
      if: always() && steps.run.outcome != 'skipped' && steps.names.outputs.own == steps.names.outputs.night
      uses: actions/cache/save@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        path: ${{ inputs.history }}
        key: harness-history-${{ github.run_id }}-${{ github.run_attempt }}

    - name: Upload the reports
      if: always() && steps.run.outcome != 'skipped'
      uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
      with:
        name: ${{ steps.names.outputs.own }}
        # A job that is run again replaces its earlier results. In a first attempt, an artifact with this name belongs
        # to another night with the same history, and the upload must fail.
        overwrite: ${{ github.run_attempt != '1' }}
        retention-days: 30
        path: ${{ runner.temp }}/harness/upload
