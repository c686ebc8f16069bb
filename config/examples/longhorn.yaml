# Installs Longhorn, which replicates each volume to three machines. Run `muster app apply longhorn.yaml`, and then set
# `storageClassName: longhorn` in a PersistentVolumeClaim. Read docs/recipes.md first.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: longhorn, namespace: kube-system}
spec:
  repo: https://charts.longhorn.io
  chart: longhorn
  # Upgrade one minor version at a time, and never downgrade.
  version: 1.12.1
  targetNamespace: longhorn-system
  createNamespace: true
  # By default, k3s would uninstall the chart after a failed upgrade.
  failurePolicy: abort
  valuesContent: |
    persistence:
      # local-path stays the default.
      defaultClass: false
      # Use 2 if one of the three machines is only a witness.
      defaultClassReplicaCount: 3
    defaultSettings:
      # Without this setting, volumes stay attached to a failed machine.
      nodeDownPodDeletionPolicy: delete-both-statefulset-and-deployment-pod
      upgradeChecker: false
      allowCollectingLonghornUsageMetrics: false
    # The Longhorn UI is disabled, because it has no authentication.
    longhornUI: {replicas: 0}
