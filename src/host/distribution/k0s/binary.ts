/** Describes the k0s binary: its service names, its version output, and the log lines that explain an exit. */
import type { BinaryInfo } from '../kubernetes/binary/binary-info.ts'
import {
  type CausePatterns,
  CONNECTION_REFUSED,
  DISK_CAUSES,
  type ExitReason,
  findExitReason,
} from '../service/exit-reason.ts'

const EXIT_CAUSES: CausePatterns = [
  [/unknown (?:shorthand )?flag: /, 'unknown-flag'],
  [/certificate signed by unknown authority/, 'ca-mismatch'],
  [/wrong token type|go away|\bUnauthorized\b|asked for the client to provide credentials/, 'token-refused'],
  [/certificate has expired or is not yet valid|certificate is not yet valid/, 'clock'],
  [/permanently removed from the cluster/, 'removed'],
  // This log message means that an earlier join attempt left an etcd learner that never started. The other servers will
  // remove that learner.
  [/too many learner members|Peer URLs already exists/, 'learner-waits'],
  [/address already in use/, 'port-taken'],
  ...DISK_CAUSES,
  [/cannot assign requested address|no such network interface/, 'interface-missing'],
  // Match only specific cgroup errors, because a healthy kubelet also logs about cgroups for every new pod.
  [/failed to find (?:\w+ )?cgroup|cgroup v1 is not supported|host using cgroup v1/, 'no-cgroups'],
  [/invalid node config|failed to load node config|invalid argument|failed to parse/, 'bad-argument'],
  [/failed to join (?:existing cluster|controller)|no route to host/, 'unreachable'],
  [CONNECTION_REFUSED, 'unreachable'],
]

const exitReason = (output: string): ExitReason => findExitReason(EXIT_CAUSES, output)

export const K0S: BinaryInfo = {
  kind: 'k0s',
  description: 'k0s - Zero Friction Kubernetes',
  documentation: 'https://docs.k0sproject.io',
  services: { server: 'k0scontroller', agent: 'k0sworker' },
  unitType: { server: 'exec', agent: 'exec' },
  versionArguments: ['version'],
  versionPattern: /^(v\d{1,4}\.\d{1,4}\.\d{1,4}[A-Za-z0-9.-]{0,40}\+k0s\.[A-Za-z0-9.-]{1,40})\s*$/,
  environment: () => ({}),
  releaseName: (architecture) => `k0s-VERSION-${architecture}`,
  exitReason,
  withoutEtcd: null,
}
