/** Locates the logs and the secret files of k3s, k0s and etcd. */
import { join } from 'node:path'
import type { DistributionKind, KubernetesKind } from '../../../core/base/settings.ts'
import { K0S } from '../../distribution/k0s/binary.ts'
import { K3S } from '../../distribution/k3s/binary.ts'
import type { BinaryInfo } from '../../distribution/kubernetes/binary/binary-info.ts'
import { DEFAULT_DATA_DIRECTORY } from '../../distribution/kubernetes/paths.ts'
import { type ServiceManager, serviceManager } from '../../distribution/service/service.ts'
import { type DaemonPaths, distributionPaths } from '../leftover-services.ts'
import type { DistributionLog } from './journal.ts'

const PROGRAMS: Readonly<Record<KubernetesKind, BinaryInfo>> = { k3s: K3S, k0s: K0S }

export function createDistributionLog(
  kind: DistributionKind,
  paths: DaemonPaths,
  manager: ServiceManager = serviceManager(),
): DistributionLog | null {
  if (kind === 'none') return null
  const { directory, kubernetes } = distributionPaths(paths)
  if (kind === 'etcd') return { source: 'etcd', file: join(directory, 'etcd.log'), units: [] }

  const { server, agent } = PROGRAMS[kind].services
  return {
    source: kind,
    file: join(kubernetes.directories[kind], `${kind}.log`),
    units: manager === 'systemd' ? [`${server}.service`, `${agent}.service`] : [],
  }
}

/** Lists the files and directories that hold the keys, tokens and passwords to redact from logs. */
export function listSecretPaths(paths: DaemonPaths): string[] {
  const { runDirectory, kubernetes } = distributionPaths(paths)
  const { directories, dataDirectory } = kubernetes
  const k3sDataDirectory = dataDirectory ?? DEFAULT_DATA_DIRECTORY.k3s
  const k0sDataDirectory = dataDirectory ?? DEFAULT_DATA_DIRECTORY.k0s

  return [
    join(runDirectory, 'etcd'),
    ...['server-token', 'agent-token', 'node-password'].map((name) => join(directories.k3s, name)),
    ...['token', 'agent-token', 'cred', 'tls'].map((name) => join(k3sDataDirectory, 'server', name)),
    ...[
      'client-kubelet.key',
      'client-kube-proxy.key',
      'client-k3s-controller.key',
      'serving-kubelet.key',
    ].map((name) => join(k3sDataDirectory, 'agent', name)),
    ...['/etc/rancher/k3s/k3s.yaml', '/etc/rancher/node/password'],
    join(directories.k0s, 'join-token'),
    ...['pki', 'kubelet/pki', 'kubelet.conf'].map((name) => join(k0sDataDirectory, name)),
  ]
}
