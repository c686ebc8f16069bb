/** Lists the flags of `k3s server` and `k3s agent`, as k3s 1.36 defines them in pkg/cli/cmds. */

export type K3sRole = 'server' | 'agent'

/**
 * A `switch` never takes the next argument as its value. If a flag is repeated, a `list` collects all values, and the
 * other kinds keep the last value.
 */
export type FlagKind = 'switch' | 'scalar' | 'list'

type NamesByKind = Readonly<Record<FlagKind, string>>

const SHARED_FLAGS: NamesByKind = {
  switch: `alsologtostderr debug disable-default-registry-endpoint docker enable-pprof nonroot-devices
    prefer-bundled-bin protect-kernel-defaults rootless selinux with-node-id`,
  list: `airgap-extra-registry kube-proxy-arg kubelet-arg node-external-dns node-external-ip node-internal-dns
    node-ip node-label node-taint`,
  scalar: `bind-address config container-runtime-endpoint data-dir default-runtime flannel-cni-conf flannel-conf
    flannel-iface image-credential-provider-bin-dir image-credential-provider-config image-service-endpoint
    lb-server-port log node-name pause-image private-registry resolv-conf server snapshotter token token-file v
    vmodule vpn-auth vpn-auth-file`,
}

const SERVER_FLAGS: NamesByKind = {
  switch: `cluster-init cluster-reset disable-agent disable-apiserver disable-cloud-controller
    disable-controller-manager disable-etcd disable-helm-controller disable-kube-proxy disable-network-policy
    disable-scheduler embedded-registry etcd-disable-snapshots etcd-expose-metrics etcd-s3 etcd-s3-insecure
    etcd-s3-skip-ssl-verify etcd-snapshot-compress flannel-external-ip flannel-ipv6-masq kine-tls
    secrets-encryption supervisor-metrics tls-san-security`,
  list: `cluster-cidr cluster-dns disable etcd-arg helm-controller-arg kube-apiserver-arg kube-cloud-controller-arg
    kube-cloud-controller-manager-arg kube-controller-arg kube-controller-manager-arg kube-scheduler-arg
    service-cidr tls-san`,
  scalar: `advertise-address advertise-port agent-token agent-token-file apiserver-bind-address apiserver-port
    cluster-domain cluster-reset-restore-path datastore-cafile datastore-certfile datastore-endpoint
    datastore-keyfile default-local-storage-path egress-selector-mode etcd-s3-access-key etcd-s3-bucket
    etcd-s3-bucket-lookup-type etcd-s3-config-secret etcd-s3-endpoint etcd-s3-endpoint-ca etcd-s3-folder
    etcd-s3-proxy etcd-s3-region etcd-s3-retention etcd-s3-secret-key etcd-s3-session-token etcd-s3-timeout
    etcd-snapshot-dir etcd-snapshot-name etcd-snapshot-reconcile-interval etcd-snapshot-retention
    etcd-snapshot-schedule-cron flannel-backend helm-job-image https-listen-port secrets-encryption-provider
    service-node-port-range servicelb-namespace supervisor-port system-default-registry write-kubeconfig
    write-kubeconfig-group write-kubeconfig-mode write-kubeconfig-name`,
}

const kindsByName = (names: Partial<NamesByKind>): [string, FlagKind][] =>
  Object.entries(names).flatMap(([kind, text]) =>
    text.split(/\s+/).map((name): [string, FlagKind] => [name, kind as FlagKind]),
  )

export const K3S_FLAGS: Readonly<Record<K3sRole, ReadonlyMap<string, FlagKind>>> = {
  server: new Map([...kindsByName(SHARED_FLAGS), ...kindsByName(SERVER_FLAGS)]),
  agent: new Map([...kindsByName(SHARED_FLAGS), ...kindsByName({ switch: 'disable-apiserver-lb' })]),
}

/** Maps the one-letter flags to their long names. They also work as keys of a configuration file. */
export const K3S_SHORT_FLAGS: ReadonlyMap<string, string> = new Map([
  ['c', 'config'],
  ['d', 'data-dir'],
  ['i', 'node-ip'],
  ['l', 'log'],
  ['o', 'write-kubeconfig'],
  ['s', 'server'],
  ['t', 'token'],
])

/** The flags whose variable is the flag's name in capitals after `K3S_`, such as K3S_NODE_NAME. */
const FLAGS_WITH_VARIABLE = `agent-token agent-token-file apiserver-bind-address apiserver-port cluster-init
  cluster-reset data-dir datastore-cafile datastore-certfile datastore-endpoint datastore-keyfile debug lb-server-port
  node-name resolv-conf selinux supervisor-port system-default-registry token token-file vpn-auth vpn-auth-file`

/** Maps each environment variable to the flag that it sets. */
export const K3S_VARIABLES: ReadonlyMap<string, string> = new Map([
  ...FLAGS_WITH_VARIABLE.split(/\s+/).map((flag): [string, string] => [
    `K3S_${flag.toUpperCase().replaceAll('-', '_')}`,
    flag,
  ]),
  ['AWS_ACCESS_KEY_ID', 'etcd-s3-access-key'],
  ['AWS_SECRET_ACCESS_KEY', 'etcd-s3-secret-key'],
  ['AWS_SESSION_TOKEN', 'etcd-s3-session-token'],
  ['K3S_CONFIG_FILE', 'config'],
  ['K3S_KUBECONFIG_GROUP', 'write-kubeconfig-group'],
  ['K3S_KUBECONFIG_MODE', 'write-kubeconfig-mode'],
  ['K3S_KUBECONFIG_NAME', 'write-kubeconfig-name'],
  ['K3S_KUBECONFIG_OUTPUT', 'write-kubeconfig'],
  ['K3S_URL', 'server'],
])
