# CloudNativePG, which runs postgres.yaml: `muster app apply postgres-operator.yaml`. See docs/replicated-data.md.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: cnpg, namespace: kube-system}
spec:
  repo: https://cloudnative-pg.github.io/charts
  chart: cloudnative-pg
  version: 0.29.0
  targetNamespace: cnpg-system
  createNamespace: true
  # After a failed update k3s would uninstall it.
  failurePolicy: abort
  valuesContent: |
    # Only the operator promotes a replica, and it may die with the primary's machine.
    replicaCount: 2
    affinity:
      podAntiAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector: {matchLabels: {app.kubernetes.io/name: cloudnative-pg}}
    updateStrategy: {rollingUpdate: {maxUnavailable: 1}}
    # As short as an election of etcd allows.
    additionalArgs: [--leader-lease-duration=11, --leader-renew-deadline=10]
    # Each asks its own machine's API. Through the Service it may wait 45 s for a dead server.
    nodeSelector: {node-role.kubernetes.io/control-plane: 'true'}
    additionalEnv:
      - {name: KUBERNETES_SERVICE_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
      - {name: KUBERNETES_SERVICE_PORT, value: '6443'}
