# A PostgreSQL that outlives any one of three servers, and loses no confirmed row. Apply postgres-operator.yaml first.
# Apps connect to books-rw, with the password in the Secret books-app. See docs/replicated-data.md.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: books, namespace: default}
spec:
  instances: 3
  # The latest 15.x on Debian 13. Read docs/replicated-data.md before you change the image of an existing database.
  imageName: ghcr.io/cloudnative-pg/postgresql:15-standard-trixie
  storage: {size: 10Gi}
  resources:
    requests: {cpu: 200m, memory: 256Mi}
  affinity:
    podAntiAffinityType: required
    nodeSelector: {node-role.kubernetes.io/control-plane: 'true'}
  postgresql:
    # A commit is on two machines, and no replica is promoted that may lack one.
    synchronous: {method: any, number: 1, dataDurability: required, failoverQuorum: true}
    # The new primary confirms nothing until the other replica has found it.
    parameters: {wal_retrieve_retry_interval: 500ms}
  # Else the operator may wait 30 s for an answer of the dead primary.
  inheritedMetadata:
    annotations: {muster.dev/end-when-lost: 'true'}
  # The new primary waits this long for the old one, which cannot confirm a commit alone anyway.
  primaryLease: {leaseDurationSeconds: 3, renewDeadlineSeconds: 2, retryPeriodSeconds: 1}
  # An idle client would hold up `muster shutdown` for three minutes.
  smartShutdownTimeout: 5
  # Each asks its own machine's API. Through the Service it may wait 45 s for a dead server.
  env:
    - {name: KUBERNETES_SERVICE_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
    - {name: KUBERNETES_SERVICE_PORT, value: '6443'}
