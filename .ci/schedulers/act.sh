# The workflow, with two shards and a build whose result differs every time.

# GitHub's actions for artifacts and caches need its services. These stand-ins copy directories.
store=$PWD/artifacts
stand_in() {
  mkdir -p "actions/$1" && cat > "actions/$1/action.yml" <<END
inputs: { name: {}, pattern: {}, path: {} }
runs:
  using: composite
  steps:
    - shell: bash
      env: { FILES: "\${{ inputs.path }}" }
      run: |
        stored=$store/\${{ inputs.name }}\${{ inputs.pattern }}
        read -r path <<< "\$FILES"
        $2
END
}
# The artifact of a directory has its content.
stand_in upload-artifact 'mkdir -p $stored; if [ -d $path ]; then path=$path/.; fi; cp -r $path $stored'
stand_in download-artifact 'mkdir -p ${path:=.}; cp -r $stored/* $path || true'
stand_in cache/save 'cp -r $path $stored'
stand_in cache/restore true
repositories=(--local-repository "OWNER/harness@REVISION=$PWD/actions/harness")
for used in $(grep -Eoh 'actions/[a-z/-]+@\w+' "$here/../../action.yml" "$examples/ci/github.yml" | grep -v checkout | sed -E 's,/(save|restore),,' | sort -u); do
  repositories+=(--local-repository "$used=$PWD/${used%@*}")
done
mkdir actions/harness && cp -r "$here"/../../{action.yml,Cargo.toml,.github} actions/harness

release=server/OWNER/harness/releases/download/v0.1.0
archive=harness-$(uname -m)-unknown-linux-gnu-v0.1.0.tgz
mkdir -p $release && tar --create --file "$release/$archive" --transform s,^,release/bin/, harness
(cd $release && sha256sum "$archive" > "$archive.sha256")
python3 -m http.server --bind 127.0.0.1 --directory server 8099 > server.log 2>&1 &

mkdir -p project/.github/workflows && cp mykv.toml nightly.toml project && cd project
echo "mykv:; cp $HARNESS mykv && date +%N >> mykv" > Makefile
sed -i 's/runs = 6/runs = 2/' nightly.toml
sed -i 's,"/proc/self/exe","./mykv",' mykv.toml
sed 's,\[1/4.*\],[1/2\, 2/2],' "$examples/ci/github.yml" > .github/workflows/nightly.yml
# There is no network, so a copy replaces the build of the harness. The last job tests the download of a release instead.
sed -i -e "s,cargo +stable install .*,install -D $HARNESS .harness/bin/harness," \
  -e '/^  report:/,$s/binary: .*/version: v0.1.0/' .github/workflows/nightly.yml
git init --quiet && git add . && git -c user.name=test -c user.email=test@example.com commit --quiet --message test
act=(env ACT_DISABLE_VERSION_CHECK=1 act workflow_dispatch --platform ubuntu-24.04=-self-hosted --container-daemon-socket - --no-cache-server
  --secret GITHUB_TOKEN=none --env GITHUB_SERVER_URL=http://127.0.0.1:8099 --env GITHUB_API_URL=http://127.0.0.1:8099
  "${repositories[@]}")
expect 0 'report.* VALID' "${act[@]}"
ls "$store"/history/* "$store"/nightly/nightly/*/index.html

rm -r "$store"
sed -i 's/file: nightly.toml/file: missing.toml/' .github/workflows/nightly.yml
expect 1 'no shard was found' "${act[@]}"
