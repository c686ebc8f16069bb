# Alerting rules for Prometheus. Every member reports on the whole cluster, so one reachable member is enough. Use a
# separate `job` for each cluster. Otherwise a healthy cluster hides the alerts of another cluster.
groups:
  - name: muster
    rules:
      - alert: MusterUnseen
        expr: absent(muster_build_info) or (group by (job) (last_over_time(muster_build_info[1d])) unless group by (job) (muster_build_info))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.job }}{{ . }}: {{ end }}no member of the cluster answers Prometheus"
          description: "All machines are down, or Prometheus cannot reach the mesh."
      - alert: MusterMachineSilent
        expr: max by (job, node, role) (muster_peer_alive) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.node }} ({{ $labels.role }}) is unreachable"
          description: "No other machine can reach this machine. `muster status` shows since when, and whether it will be replaced."
      - alert: MusterNoLeader
        expr: max by (job) (muster_has_leader) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader"
          description: "The servers have lost quorum. Workloads keep running, but nothing can be changed until quorum is restored."
      - alert: MusterDatastoreUnhealthy
        expr: max by (job) (muster_distribution_healthy) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the datastore is not healthy"
          description: "No server reports a healthy datastore. `muster status` names the members."
      - alert: MusterAppDown
        expr: max by (job) (muster_app_outages) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: an app is down"
          description: "`muster status` says which, and why."
      - alert: MusterRolloutHalted
        expr: max by (job, kind) (muster_rollout_state{state="halted"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a rollout ({{ $labels.kind }}) has halted"
          description: "`muster rollout status` says on which machine, and why. No other machine is touched until an operator resumes the rollout."
      - alert: MusterProblem
        expr: muster_problem{severity="error"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a problem: {{ $labels.code }}"
          description: "`muster status` on that machine says what it is, and what to do."
      - alert: MusterBackupNotCopied
        expr: max by (job, code) (muster_problem{code=~"(backup|volume)[.]not-copied[.].+"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: backups do not reach the folder or bucket: {{ $labels.code }}"
          description: "`muster status` on the servers shows the error. muster copies the missing backups once it is fixed."
      - alert: MusterBackupLate
        expr: max by (job, code) (muster_problem{code=~"backup[.]too-old|volume[.](late|not-off-site)[.].+"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a backup or its off-site copy is overdue: {{ $labels.code }}"
          description: "`muster status` on a server shows the reason, and what a disaster would lose."
      - alert: MusterBackupUnsound
        expr: max by (job, code) (muster_problem{code=~"volume[.](damaged|unfit|shrunk|sparse)[.].+"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a volume backup has failed a check: {{ $labels.code }}"
          description: "`muster volume list` shows what is wrong, and how to fix it."
      - alert: MusterPathStale
        expr: time() - muster_peer_last_handshake_timestamp_seconds > 600 and on (job, instance, node) muster_peer_alive == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No traffic between {{ $labels.instance }} and {{ $labels.node }}"
          description: "Both are alive, but WireGuard had no handshake for ten minutes: something drops its UDP packets."
      - alert: MusterReleasesDiffer
        expr: count by (job) (count by (job, version) (muster_build_info)) > 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.job }}: machines run different releases of muster"
          description: "The releases are compatible. New features need the newer release on all machines."
