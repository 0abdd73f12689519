# Two nights of three shards, on one node. In the first, one pod is evicted and another is killed. Both nights are long past, as for a
# pod that is attempted again after midnight.

build_image
printf '%s\n' 'FROM harness' 'COPY mykv.toml nightly.toml /srv/nightly/' | "${build[@]}" --tag mykv --file - context >> build.log 2>&1
printf '%s\n' 'FROM harness' 'ENTRYPOINT ["sleep", "infinity"]' 'CMD []' | "${build[@]}" --tag pause:1 --file - context >> build.log 2>&1
podman save --quiet --multi-image-archive --output images.tar mykv pause:1

# The kubelet does not start unless it sees these values.
for wanted in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1; do
  file=$(mktemp -p /run) && echo "${wanted#*=}" > "$file" && mount --bind "$file" "/proc/sys/${wanted%=*}"
done
mount --make-rshared /
hostname node
openssl genrsa -out key 2048 2> /dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" > tokens
export KUBECONFIG=$PWD/kubeconfig
kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
kubectl config set-credentials test --token "$token"
kubectl config set-context test --cluster test --user test
kubectl config use-context test
mkdir cni results
echo '{"cniVersion":"1.0.0","name":"pods","plugins":[{"type":"ptp","ipam":{"type":"host-local","subnet":"10.8.0.0/24"}}]}' > cni/pods.conflist
cat > containerd.toml <<END
version = 2
root = "$PWD/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni" }
END
cat > kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
failSwapOn: false
oomScoreAdj: 0
makeIPTablesUtilChains: false
volumePluginDir: /run/plugins
resolvConf: ""
imageGCHighThresholdPercent: 100
evictionHard: { memory.available: 1Mi }
END
etcd --data-dir /run/etcd > etcd.log 2>&1 &
containerd --config containerd.toml > containerd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --advertise-address 10.9.9.1 --token-auth-file tokens \
  --service-account-key-file key --service-account-signing-key-file key --service-account-issuer test \
  --service-cluster-ip-range 10.7.0.0/24 --allow-privileged > apiserver.log 2>&1 &
await ctr --namespace k8s.io images import images.tar
await kubectl get --raw /readyz
for part in controller-manager scheduler; do
  kube-$part --kubeconfig kubeconfig --leader-elect=false --secure-port 0 > $part.log 2>&1 &
done
kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip 10.9.9.1 > kubelet.log 2>&1 &

kubectl apply --filename - <<END
apiVersion: v1
kind: PersistentVolume
metadata: { name: results }
spec: { accessModes: [ReadWriteMany], capacity: { storage: 10Gi }, hostPath: { path: "$PWD/results" } }
END
sed -E 's/(completions|parallelism): 8/\1: 3/; s/value: "8"/value: "3"/; s/--budget 4h/--jobs 1/; s/cpu: "4", memory: 8Gi/memory: 1Gi/
  s|image: .*|image: localhost/mykv\n              imagePullPolicy: Never|; s/^  timeZone: .*/  suspend: true/' "$examples/ci/kubernetes.yaml" |
  kubectl apply --filename -

start_night() {
  minute=$(($(date -u -d "$1" +%s) / 60))
  for name in harness-nightly harness-report; do kubectl create job $name-$minute --from cronjob/$name; done
}
await_report() { await kubectl wait --timeout 1m --for jsonpath='{.status.conditions[0].status}'=True job/harness-report-$minute; }
start_night $first
await has_run $first-2of3 && kubectl delete pod --selector batch.kubernetes.io/job-completion-index=1 &
await has_run $first-3of3
pkill -KILL -f -- '^harness nightly .*--shard 3/3' || fail "the third shard has ended too early"
await_report
start_night $second
await_report

expect 0 'is_interrupted":true' grep -o 'is_interrupted":true' results/nightly/$first-2of3/journal.jsonl
python3 "$here/nights.py" results/nightly $first $second
