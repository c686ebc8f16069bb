# PostgreSQL that survives the loss of any one of three servers without losing commits. Apply postgres-operator.yaml
# first. Apps connect to books-rw, with the password in the Secret books-app. See docs/recipes.md.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: books, namespace: default}
spec:
  instances: 3
  # The latest 15.x on Debian 13. Read docs/recipes.md before you change the image of an existing database.
  imageName: ghcr.io/cloudnative-pg/postgresql:15-standard-trixie
  storage: {size: 10Gi}
  resources:
    requests: {cpu: 200m, memory: 256Mi}
  affinity:
    podAntiAffinityType: required
    nodeSelector: {node-role.kubernetes.io/control-plane: 'true'}
  postgresql:
    # Each commit is stored on two machines, and a replica that may be missing commits is never promoted.
    synchronous: {method: any, number: 1, dataDurability: required, failoverQuorum: true}
    # Reconnect quickly, because a new primary cannot commit until the other replica has connected.
    parameters: {wal_retrieve_retry_interval: 500ms}
  # Without this annotation, the operator may wait 30 s for a response from the failed primary.
  inheritedMetadata:
    annotations: {muster.dev/end-when-lost: 'true'}
  # The new primary waits this long for the old one, which cannot confirm a commit alone anyway.
  primaryLease: {leaseDurationSeconds: 3, renewDeadlineSeconds: 2, retryPeriodSeconds: 1}
  # An idle client would hold up `muster shutdown` for three minutes.
  smartShutdownTimeout: 5
  # Each pod uses its own node's API server. Through the Service, it may wait 45 s for a failed server.
  env:
    - {name: KUBERNETES_SERVICE_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
    - {name: KUBERNETES_SERVICE_PORT, value: '6443'}
