# Volumes with a copy on each of three machines: `muster app apply longhorn.yaml`, then give a claim
# `storageClassName: longhorn`. Read docs/replicated-data.md first.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: longhorn, namespace: kube-system}
spec:
  repo: https://charts.longhorn.io
  chart: longhorn
  # One minor version at a time, and never back.
  version: 1.12.1
  targetNamespace: longhorn-system
  createNamespace: true
  # After a failed update k3s would uninstall it.
  failurePolicy: abort
  valuesContent: |
    persistence:
      # local-path stays the default.
      defaultClass: false
      # With a witness: 2.
      defaultClassReplicaCount: 3
    defaultSettings:
      # Without this, a dead machine keeps its volumes.
      nodeDownPodDeletionPolicy: delete-both-statefulset-and-deployment-pod
      upgradeChecker: false
      allowCollectingLonghornUsageMetrics: false
    # It has no login.
    longhornUI: {replicas: 0}
