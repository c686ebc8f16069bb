import {
  type CausePatterns,
  CONNECTION_REFUSED,
  DISK_CAUSES,
  type ExitReason,
  findExitReason,
} from '../service/exit-reason.ts'

/** The more telling first. */
const CAUSES: CausePatterns = [
  [/flag provided but not defined: -+\S+|unknown (?:shorthand )?flag: /, 'unknown-flag'],
  // A start renews the certificate of this port. But a client that connects in that moment makes k3s keep the expired
  // one in memory (dynamiclistener: loadCert). Then k3s refuses itself for ever, and never starts etcd.
  [
    /cluster at https:\/\/(?:127\.0\.0\.1|\[::1\]):6443: .*certificate has expired.* is after /,
    'expired-port',
  ],
  [/token CA hash does not match|CA cert validation failed(?!.*is not yet valid)/, 'ca-mismatch'],
  [/encrypted with different token|bootstrap data already found and/, 'token-mismatch'],
  // Newer releases repeat the server's answer. A server also logs it for others that it refuses.
  [/\b401 Unauthorized\b|(?<!response to \S+): not authorized\b/, 'token-refused'],
  [/Node password rejected|node password rejected|unable to verify password for node/, 'node-password'],
  [/duplicate node name found/, 'duplicate-name'],
  [/certificate has expired or is not yet valid|certificate is not yet valid/, 'clock'],
  [/permanently removed from the cluster/, 'removed'],
  [/too many learner members/, 'learner-waits'],
  [/address already in use/, 'port-taken'],
  ...DISK_CAUSES,
  // Some releases do not name what they looked for: "interface" alone would mislead.
  [/unable to initialize network policy controller: .*(?:\bip\b|address)/i, 'former-address'],
  [
    /cannot assign requested address|no such network interface|unable to find .*interface|failed to find interface/i,
    'interface-missing',
  ],
  [/failed to find (?:\w+ )?cgroup|cpuset cgroup|memory cgroup|host using cgroup v1/, 'no-cgroups'],
  [
    /invalid (?:value|argument|flag)|invalid CIDR|must be one of|not supported with|cannot be used/,
    'bad-argument',
  ],
  [/critical configuration value mismatch/, 'other-settings'],
  [/newer than datastore and could cause a cluster outage/, 'newer-files'],
  [/failed to get CA certs|failed to validate connection to cluster|no route to host/, 'unreachable'],
  [CONNECTION_REFUSED, 'unreachable'],
]

/** Only the last start counts: the data may have been moved aside since. */
const NEVER_BEGAN: CausePatterns = [
  [
    /no bootstrap data found in datastore|failed to read consistent index|failed to stat MVCC KV store/,
    'never-began',
  ],
]

export function k3sExitReason(output: string): ExitReason {
  const last = output.slice(Math.max(0, output.lastIndexOf('Starting k3s')))
  const began = findExitReason(NEVER_BEGAN, last)
  if (began.cause === 'never-began') return began
  const reason = findExitReason(CAUSES, output)
  if (reason.cause === 'other-settings') return { ...reason, text: mismatched(last) ?? reason.text }
  // A machine that is cut off logs many errors, which did not end k3s.
  const isVague = reason.cause === 'other' || reason.cause === 'unreachable'
  return isVague ? { ...reason, text: reasonIn(last) ?? reason.text } : reason
}

const SHUTDOWN = 'Shutdown request received: '
/** Kubernetes' controllers end the whole process when they lose their lease, with a line that is a mere error. */
const LAST_WORDS = /level=fatal|leaderelection lost|^panic: /i

/** The first line that ends k3s. Since November 2025 it stops its components one by one, and they complain. */
function reasonIn(last: string): string | null {
  const line = last.split('\n').find((line) => line.includes(SHUTDOWN) || LAST_WORDS.test(line))
  if (line === undefined) return null
  const { text } = findExitReason([], line)
  if (!line.includes(SHUTDOWN)) return text
  // The reason has quotes of its own, and may be truncated within them.
  return /: "(.+?)"?$/.exec(text)?.[1]?.replaceAll('\\"', '"') ?? null
}

/** k3s warns of each flag before it exits; old releases name none. */
function mismatched(last: string): string | null {
  const flags = [...last.matchAll(/critical configuration mismatched: ([\w-]+)/g)].map(
    ([, flag]) => `--${flag}`,
  )
  return flags.length === 0 ? null : [...new Set(flags)].join(', ')
}

/**
 * Releases before May 2023 run on when their etcd cannot start, such as a joiner's without a member list.
 * Another etcd may follow: k3s first starts a temporary one where it has data.
 */
export const WITHOUT_ETCD = /"msg":"closed etcd server"(?![\s\S]*(?:"starting an etcd server"|Starting k3s))/
