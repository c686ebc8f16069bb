/** Determines from k3s' last output why k3s exited or failed to start. */
import {
  type CausePatterns,
  CONNECTION_REFUSED,
  DISK_CAUSES,
  type ExitReason,
  findExitReason,
} from '../service/exit-reason.ts'

/** Log patterns and the exit causes that they indicate, with the most specific first. */
const CAUSES: CausePatterns = [
  [/flag provided but not defined: -+\S+|unknown (?:shorthand )?flag: /, 'unknown-flag'],
  // k3s renews its serving certificate at startup, but keeps the expired one in memory if a client connects at that
  // moment (dynamiclistener: loadCert). k3s then rejects its own certificate forever, and never starts etcd.
  [
    /cluster at https:\/\/(?:127\.0\.0\.1|\[::1\]):6443: .*certificate has expired.* is after /,
    'expired-port',
  ],
  [/token CA hash does not match|CA cert validation failed(?!.*is not yet valid)/, 'ca-mismatch'],
  [/encrypted with different token|bootstrap data already found and/, 'token-mismatch'],
  // Newer k3s releases log a rejected token as "not authorized". The lookbehind excludes the lines in which this server
  // rejects another node's token.
  [/\b401 Unauthorized\b|(?<!response to \S+): not authorized\b/, 'token-refused'],
  [/Node password rejected|node password rejected|unable to verify password for node/, 'node-password'],
  [/duplicate node name found/, 'duplicate-name'],
  [/certificate has expired or is not yet valid|certificate is not yet valid/, 'clock'],
  [/permanently removed from the cluster/, 'removed'],
  [/too many learner members/, 'learner-waits'],
  [/address already in use/, 'port-taken'],
  ...DISK_CAUSES,
  // This pattern must precede the pattern for a missing network interface. When the Node has an outdated IP, some k3s
  // releases log an error that matches both patterns.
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

/**
 * Log patterns that indicate an incomplete bootstrap. They are matched only against the output of k3s' latest start,
 * because earlier output may refer to data that has since been moved aside.
 */
const INCOMPLETE_BOOTSTRAP: CausePatterns = [
  [
    /no bootstrap data found in datastore|failed to read consistent index|failed to stat MVCC KV store/,
    'never-began',
  ],
]

export function k3sExitReason(output: string): ExitReason {
  const last = output.slice(Math.max(0, output.lastIndexOf('Starting k3s')))
  const began = findExitReason(INCOMPLETE_BOOTSTRAP, last)
  if (began.cause === 'never-began') return began
  const reason = findExitReason(CAUSES, output)
  if (reason.cause === 'other-settings') return { ...reason, text: mismatched(last) ?? reason.text }
  // If the cause is unknown or is a network error, quote k3s' fatal log line instead of the line that matched. A
  // disconnected machine logs many network errors that do not make k3s exit.
  const isVague = reason.cause === 'other' || reason.cause === 'unreachable'
  return isVague ? { ...reason, text: reasonIn(last) ?? reason.text } : reason
}

const SHUTDOWN = 'Shutdown request received: '
/** Matches fatal log lines. Losing a leader election also terminates k3s, although it is logged only as an error. */
const FATAL_LINE = /level=fatal|leaderelection lost|^panic: /i

/**
 * Returns the first fatal message in k3s' output. Later errors are only consequences, because releases since November
 * 2025 shut their components down one by one.
 */
function reasonIn(last: string): string | null {
  const line = last.split('\n').find((line) => line.includes(SHUTDOWN) || FATAL_LINE.test(line))
  if (line === undefined) return null
  const { text } = findExitReason([], line)
  if (!line.includes(SHUTDOWN)) return text
  // The shutdown reason is quoted, and truncation may have removed the closing quote.
  return /: "(.+?)"?$/.exec(text)?.[1]?.replaceAll('\\"', '"') ?? null
}

/** Returns the flags that k3s logged as differing between servers, or null for old releases, which do not log them. */
function mismatched(last: string): string | null {
  const flags = [...last.matchAll(/critical configuration mismatched: ([\w-]+)/g)].map(
    ([, flag]) => `--${flag}`,
  )
  return flags.length === 0 ? null : [...new Set(flags)].join(', ')
}

/**
 * Matches the log of a k3s whose etcd has stopped; releases before May 2023 keep running in that state. It does not
 * match if etcd starts again later, because a k3s with existing data first runs a temporary etcd.
 */
export const WITHOUT_ETCD = /"msg":"closed etcd server"(?![\s\S]*(?:"starting an etcd server"|Starting k3s))/
