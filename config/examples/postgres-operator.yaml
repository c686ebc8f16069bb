# CloudNativePG, which runs postgres.yaml: `muster app apply postgres-operator.yaml`. See docs/recipes.md.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: cnpg, namespace: kube-system}
spec:
  repo: https://cloudnative-pg.github.io/charts
  chart: cloudnative-pg
  version: 0.29.0
  targetNamespace: cnpg-system
  createNamespace: true
  # By default, k3s would uninstall the chart after a failed upgrade.
  failurePolicy: abort
  valuesContent: |
    # Run two operators, because failover needs the operator, which may be on the same machine as the primary.
    replicaCount: 2
    affinity:
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector: {matchLabels: {app.kubernetes.io/name: cloudnative-pg}}
    updateStrategy: {rollingUpdate: {maxUnavailable: 1}}
    # This is the shortest lease that survives an etcd leader election.
    additionalArgs: [--leader-lease-duration=11, --leader-renew-deadline=10]
    # Each pod uses its own node's API server. Through the Service, it may wait 45 s for a failed server.
    nodeSelector: {node-role.kubernetes.io/control-plane: 'true'}
    additionalEnv:
      - {name: KUBERNETES_SERVICE_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
      - {name: KUBERNETES_SERVICE_PORT, value: '6443'}
