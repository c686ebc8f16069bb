# Saves the local volumes of every machine with restic, once a day. docs/volumes.md says how to set it up, and how to
# restore a volume. It needs the Secret `restic` with RESTIC_REPOSITORY, RESTIC_PASSWORD, and what the repository asks for.
apiVersion: v1
kind: Namespace
metadata:
  name: volume-backup
---
# One pod creates the repository: two that did so at the same time could leave it with keys that do not fit.
apiVersion: batch/v1
kind: Job
metadata:
  name: create-repository
  namespace: volume-backup
spec:
  template:
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      containers:
        - name: restic
          image: restic/restic:0.18.0
          envFrom: [{secretRef: {name: restic}}]
          command: [sh, -c, "restic cat config >/dev/null || restic init"]
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: volume-backup
  namespace: volume-backup
spec:
  selector:
    matchLabels: {app: volume-backup}
  template:
    metadata:
      labels: {app: volume-backup}
    spec:
      automountServiceAccountToken: false
      # Machines with taints have volumes, too.
      tolerations: [{operator: Exists}]
      containers:
        - name: restic
          image: restic/restic:0.18.0
          envFrom: [{secretRef: {name: restic}}]
          env:
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: EVERY_SECONDS, value: "86400"}
            - {name: RETRY_SECONDS, value: "300"}
          workingDir: /var/lib/rancher/k3s/storage
          command:
            - sh
            - -c
            - |
              trap exit TERM
              while true; do
                pause=$EVERY_SECONDS
                # Each volume is a directory, and gets snapshots of its own.
                for volume in *; do
                  [ -d "$volume" ] || continue
                  restic backup --host "$MACHINE" "$volume" || pause=$RETRY_SECONDS
                done
                if [ "$pause" = "$EVERY_SECONDS" ]; then rm -f /run/failed; else touch /run/failed; fi
                sleep "$pause" & wait
              done
          # While the last attempt has failed, `muster status` shows this app as not up.
          readinessProbe:
            exec: {command: [test, "!", -e, /run/failed]}
            periodSeconds: 30
          volumeMounts:
            - {name: volumes, mountPath: /var/lib/rancher/k3s/storage}
      volumes:
        # This is where k3s' local-path keeps volumes. It is writable for restores.
        - name: volumes
          hostPath: {path: /var/lib/rancher/k3s/storage, type: DirectoryOrCreate}
---
# Removing old snapshots locks the repository, so one pod does it for all machines.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: forget-old-snapshots
  namespace: volume-backup
spec:
  schedule: "30 4 * * 0"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          automountServiceAccountToken: false
          containers:
            - name: restic
              image: restic/restic:0.18.0
              envFrom: [{secretRef: {name: restic}}]
              # `unlock` removes only stale locks, such as that of a machine that lost power during a backup.
              command:
                - sh
                - -c
                - restic unlock && restic forget --group-by paths --keep-daily 7 --keep-weekly 8 --prune
