/** Determines from k3s' last output why k3s exited or failed to start. */
import {
  type CausePatterns,
  CONNECTION_REFUSED,
  DISK_CAUSES,
  type ExitReason,
  findExitReason,
  truncateMessage,
  WEBHOOK_ERROR_PATTERN,
} from '../service/exit-reason.ts'

/** Log patterns and the exit causes that they indicate, with the most specific first. */
const EXIT_CAUSES: CausePatterns = [
  [/flag provided but not defined: -+\S+|unknown (?:shorthand )?flag: /, 'unknown-flag'],
  [/Unable to register node.*(?:failed calling|admission) webhook/, 'webhook'],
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
  // k3s logs this error if its Node has an outdated IP. Keep this pattern above `interface-missing`, because the first
  // match wins and some k3s releases word the error so that both patterns match.
  [/unable to initialize network policy controller: .*(?:\bip\b|address)/i, 'former-address'],
  [
    /cannot assign requested address|no such network interface|unable to find .*interface|failed to find interface/i,
    'interface-missing',
  ],
  [/\(legacy\): can't initialize iptables table .*(?:Table does not exist|iptables who)/, 'legacy-iptables'],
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
 * Matches the errors that k3s logs if the creation of its datastore was interrupted. Apply these patterns only to the
 * log of the latest start, because the datastore may have been replaced since an earlier start.
 */
const INCOMPLETE_BOOTSTRAP: CausePatterns = [
  [
    /no bootstrap data found in datastore|failed to read consistent index|failed to stat MVCC KV store/,
    'never-began',
  ],
]

export function k3sExitReason(output: string): ExitReason {
  const latestRun = output.slice(Math.max(0, output.lastIndexOf('Starting k3s')))
  const bootstrapReason = findExitReason(INCOMPLETE_BOOTSTRAP, latestRun)
  if (bootstrapReason.cause === 'never-began') return bootstrapReason

  // Check for a webhook first, because its error quotes a network or certificate error that matches other causes.
  const webhookError = findFatalLine(latestRun)?.match(WEBHOOK_ERROR_PATTERN)?.[0]
  if (webhookError !== undefined) {
    return { cause: 'webhook', text: truncateMessage(webhookError.replaceAll(/\\+(?=")|[\\"]+$/g, '')) }
  }

  const reason = findExitReason(EXIT_CAUSES, output)
  if (reason.cause === 'other-settings') return { ...reason, text: mismatchedFlags(latestRun) ?? reason.text }

  // If the log shows no known cause for the exit, or only a network error, report k3s' fatal message. A disconnected
  // machine logs many network errors that are not why k3s exited.
  const isVague = reason.cause === 'other' || reason.cause === 'unreachable'
  return isVague ? { ...reason, text: findFatalMessage(latestRun) ?? reason.text } : reason
}

const SHUTDOWN_PREFIX = 'Shutdown request received: '
/** Matches fatal log lines. Losing a leader election also terminates k3s, although it is logged only as an error. */
const FATAL_LINE = /level=fatal|leaderelection lost|^panic: /i

const findFatalLine = (output: string): string | undefined =>
  output.split('\n').find((line) => line.includes(SHUTDOWN_PREFIX) || FATAL_LINE.test(line))

/**
 * Returns the first fatal message in k3s' output. Later errors are only consequences, because releases since November
 * 2025 shut their components down one by one.
 */
function findFatalMessage(latestRun: string): string | null {
  const line = findFatalLine(latestRun)
  if (line === undefined) return null

  const { text } = findExitReason([], line)
  if (!line.includes(SHUTDOWN_PREFIX)) return text
  // Extract REASON from `Shutdown request received: "REASON"`. The closing quote is missing if the line was truncated.
  return /: "(.+?)"?$/.exec(text)?.[1]?.replaceAll('\\"', '"') ?? null
}

/** Returns the flags that k3s logged as differing between servers, or null for old releases, which do not log them. */
function mismatchedFlags(latestRun: string): string | null {
  const flags = [...latestRun.matchAll(/critical configuration mismatched: ([\w-]+)/g)].map(
    ([, flag]) => `--${flag}`,
  )
  return flags.length === 0 ? null : [...new Set(flags)].join(', ')
}

/**
 * Matches the log of a k3s whose etcd has stopped; releases before May 2023 keep running in that state. It does not
 * match if etcd starts again later, because a k3s with existing data first runs a temporary etcd.
 */
export const WITHOUT_ETCD = /"msg":"closed etcd server"(?![\s\S]*(?:"starting an etcd server"|Starting k3s))/
