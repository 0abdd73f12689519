# Tests a system every night in eight pods, and merges their shards when all have ended. Needs Kubernetes 1.33 or later.
# Containerfile describes the image, which has the system and nightly.toml in /srv/nightly. All pods share the volume for the results.
#
# A CronJob ends the name of each Job with its scheduled time, in minutes since 1970. All pods take the night from that, so one that is
# attempted again after midnight still belongs to it. To start a night by hand, name both Jobs in the same way:
#
#   for name in harness-nightly harness-report; do kubectl create job "$name-$(($(date +%s) / 60))" --from "cronjob/$name"; done
#
# Only the pods of the shards are privileged, for packet and disk faults (see docs/machines.md). They need:
# - CAP_SYS_ADMIN, and no seccomp or AppArmor profile that forbids unshare(2) and mount(2): each run has its own pid, mount and
#   network namespaces, and mounts /proc and the disks of its nodes.
# - CAP_NET_ADMIN and /dev/net/tun: the harness is the network between the nodes.
# - /dev/fuse, for disk faults. Kubernetes gives devices only to privileged pods, or through a device plugin.
# - CAP_SYS_PTRACE, if a node uses a timerfd.
# Without `privileged`, a night still has stepped runs, partitions, kills, pauses and clock faults, but it tests no syncs.
# They need neither the network of the host nor the API of the cluster. `harness doctor` in a pod shows what it lacks.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: harness-results
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 10Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: harness-nightly
spec:
  schedule: "17 1 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 8 # also in both variables SHARDS
      parallelism: 8
      # A pod that was evicted starts again and continues its part of the night.
      backoffLimitPerIndex: 3
      podFailurePolicy:
        rules:
          # The exit status is a result, or a mistake in nightly.toml. Another attempt would not change it.
          - action: FailIndex
            onExitCodes:
              containerName: harness
              operator: In
              values: [1, 2, 254]
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          containers:
            - name: harness
              image: registry.example.com/mykv-nightly:1.0.0
              command:
                - sh
                - -c
                - |
                  night=$(date -u -d "@$((${JOB##*-} * 60))" +%F) || exit 254
                  shard=$((JOB_COMPLETION_INDEX + 1))
                  harness nightly --allow-programs --budget 4h --night "$night" --shard "$shard/$SHARDS" &
                  # This shell is process 1, and only it gets the signal of an eviction.
                  trap 'kill $!; wait $!; exit 143' TERM
                  wait $!
                  status=$?
                  # After other statuses, the pod is attempted again.
                  case $status in 0 | 1 | 2 | 254) touch "results/.ended-$night-$shard" ;; esac
                  exit $status
              env:
                - name: SHARDS
                  value: "8"
                - name: JOB
                  valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-name']" } }
              securityContext:
                privileged: true
              resources:
                requests: { cpu: "4", memory: 8Gi }
                limits: { cpu: "4", memory: 8Gi }
              volumeMounts:
                - name: results
                  mountPath: /srv/nightly/results
          volumes:
            - name: results
              persistentVolumeClaim:
                claimName: harness-results
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: harness-report
spec:
  schedule: "17 1 * * *" # as for the shards, for which it waits
  timeZone: Etc/UTC
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          containers:
            - name: harness
              image: registry.example.com/mykv-nightly:1.0.0
              command:
                - sh
                - -c
                - |
                  night=$(date -u -d "@$((${JOB##*-} * 60))" +%F) || exit 254
                  deadline=$(($(date +%s) + 12 * 3600))
                  ended() { find results -maxdepth 1 -name ".ended-$night-*" | wc -l; }
                  # At the deadline, the report names the shards that have not ended, and fails.
                  while [ "$(ended)" -lt "$SHARDS" ] && [ "$(date +%s)" -lt "$deadline" ]; do sleep 30; done
                  rm -f results/.ended-"$night"-*
                  # The history has all that later nights need.
                  find results/nightly -maxdepth 1 -name '2???-??-??*' -mtime +30 -exec rm -r {} +
                  exec harness report results/nightly/"$night"-*of"$SHARDS"
              env:
                - name: SHARDS
                  value: "8"
                - name: JOB
                  valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/job-name']" } }
              volumeMounts:
                - name: results
                  mountPath: /srv/nightly/results
          volumes:
            - name: results
              persistentVolumeClaim:
                claimName: harness-results
