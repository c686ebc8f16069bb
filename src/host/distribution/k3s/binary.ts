/** Describes the k3s binary: its service names, its version output and its release file names. */
import type { BinaryInfo } from '../kubernetes/binary/binary-info.ts'
import { k3sExitReason, WITHOUT_ETCD } from './exit-reason.ts'

export const K3S: BinaryInfo = {
  kind: 'k3s',
  description: 'Lightweight Kubernetes',
  documentation: 'https://k3s.io',
  services: { server: 'k3s', agent: 'k3s-agent' },
  unitType: { server: 'notify', agent: 'exec' },
  versionArguments: ['--version'],
  // k3s prints its file name, such as `k3s-v1.33`, so a renamed binary is recognised by the `+k3s` version suffix.
  versionPattern:
    /^(?:k3s|\S{1,255}(?= version v[^\s+]{1,64}\+k3s)) version (v\d{1,4}\.\d{1,4}\.\d{1,4}[A-Za-z0-9.+-]{0,64})(?:\s|$)/m,
  // Set K3S_DATA_DIR, because almost every k3s command first extracts the binary's contents into the data directory,
  // and does not read that directory's location from --config.
  environment: ({ data }) => ({ K3S_DATA_DIR: data }),
  releaseName: (architecture) =>
    architecture === 'amd64' ? 'k3s' : `k3s-${architecture === 'arm' ? 'armhf' : architecture}`,
  exitReason: k3sExitReason,
  withoutEtcd: WITHOUT_ETCD,
}
