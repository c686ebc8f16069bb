/**
 * Determines from a program's last output why it exited. It parses logrus (`time=… level=… msg=…`), etcd's zap JSON,
 * klog (`E1125 12:00:00.000000 …`), and plain text such as usage messages and panics.
 */
import * as z from 'zod'
import { jsonOrNull } from '../../base/files/json.ts'

export type ExitCause =
  | 'unknown-flag'
  | 'bad-argument'
  | 'ca-mismatch'
  | 'token-mismatch'
  | 'token-refused'
  | 'node-password'
  | 'duplicate-name'
  | 'clock'
  | 'expired-port'
  | 'port-taken'
  | 'interface-missing'
  | 'former-address'
  | 'no-cgroups'
  | 'legacy-iptables'
  | 'no-space'
  | 'learner-waits'
  /** k3s still runs, but its embedded etcd has stopped. */
  | 'no-etcd'
  /** The datastore lacks the bootstrap data that a completed first start writes. */
  | 'never-began'
  | 'newer-files'
  | 'other-settings'
  | 'damaged'
  | 'unwritable'
  | 'removed'
  | 'webhook'
  | 'unreachable'
  | 'other'

export interface ExitReason {
  readonly cause: ExitCause
  /** The log line that best explains why the process exited, truncated to 300 characters. */
  readonly text: string
  /** The error from the first exit in a crash loop, if it differs from the latest. It may show the root cause. */
  readonly firstError?: string
}

/**
 * Matches etcd's errors for data corrupted by a power cut or a bad disk. etcd repairs only a truncated last log
 * entry. These errors recur at every start:
 *
 *     walpb: crc mismatch, wal: max entry size limit exceeded     an entry of the log is corrupt
 *     proto: illegal wireType, proto: Record: illegal tag         the same, in one of 25 such logs
 *     cannot use none as id                                       the log is empty
 *     failed to recover v3 backend from snapshot                  the database is gone, or older than its snapshot
 *     invalid database, failed to get all reachable pages         a page of the database is corrupt
 *     Was the raft log corrupted, truncated, or lost?             the log lacks entries that it had acknowledged
 */
const DATA_DAMAGE_PATTERN =
  /(?:walpb|wal|snap): crc mismatch|proto: (?:\w+: )?(?:illegal|wrong) |wal: max entry size limit exceeded|cannot use none as id|failed to recover v3 backend from snapshot|invalid database|failed to get all reachable pages|Was the raft log corrupted/

/** Matches read-only and I/O errors of a disk. /proc and /sys are excluded, as containers make them read-only. */
const UNWRITABLE_PATTERN = /^(?!.*\/(?:proc|sys)\/).*(?:read-only file system|input\/output error)/i

/** The log patterns for disk errors, which are the same for etcd, k3s and k0s. */
export const DISK_CAUSES: readonly (readonly [RegExp, ExitCause])[] = [
  [DATA_DAMAGE_PATTERN, 'damaged'],
  [/no space left on device|disk quota exceeded/, 'no-space'],
  [UNWRITABLE_PATTERN, 'unwritable'],
]

/** Matches the error for a request that an admission webhook has denied or not answered, and captures its name. */
export const WEBHOOK_ERROR_PATTERN = /(?:failed calling|admission) webhook \\*"([\w.-]+).*/

export type CausePatterns = readonly (readonly [RegExp, ExitCause])[]

/** Matches a connection refused by another machine. Refusals on loopback are normal while components start. */
export const CONNECTION_REFUSED = /(?<!127\.0\.0\.1:\d{1,5}: (?:connect: )?)connection refused/

/**
 * Finds in a program's log why it exited. The order of `causes` decides between several matches, because the order of
 * the log lines does not show which error caused the others.
 */
export function findExitReason(causes: CausePatterns, output: string): ExitReason {
  const lines = output.split('\n').flatMap((line) => parseLine(line) ?? [])
  const errors = lines.filter(({ isError }) => isError)

  // First search the entire log for the message that this member was removed from the etcd cluster. The program may log
  // retries for minutes after that message, so a search of only the last lines would miss it.
  const isRemoval = ([, cause]: CausePatterns[number]): boolean => cause === 'removed'
  for (const [pattern, cause] of causes.filter(isRemoval)) {
    const matchingLine = lines.findLast(({ text }) => pattern.test(text))
    if (matchingLine !== undefined) return { cause, text: truncateMessage(matchingLine.text) }
  }

  // Search error-level lines before the other recent lines. An info or warning line can match a pattern merely because
  // it quotes another machine's error.
  for (const group of [errors, lines.slice(-RECENT_LINES)]) {
    for (const [pattern, cause] of causes) {
      const matchingLine = group.findLast(({ text }) => pattern.test(text))
      if (matchingLine !== undefined) return { cause, text: truncateMessage(matchingLine.text) }
    }
  }

  const lastLine = errors.at(-1) ?? lines.at(-1)
  return { cause: 'other', text: truncateMessage(lastLine?.text ?? 'nothing') }
}

/**
 * How many of a program's last log lines are searched for the cause of a failure, if no error-level line explains it.
 */
const RECENT_LINES = 20

/**
 * Finds out from its latest log lines why a running k3s or k0s does not work. Older lines count only if they show a
 * permanent failure: that its etcd member was removed, or that its etcd has stopped.
 */
export function reasonWhileRunning(
  {
    exitReason,
    withoutEtcd,
  }: { exitReason(output: string): ExitReason; readonly withoutEtcd: RegExp | null },
  output: string,
): ExitReason {
  const reasonInWholeLog = exitReason(output)
  if (reasonInWholeLog.cause === 'removed') return reasonInWholeLog
  if (withoutEtcd?.test(output)) return { cause: 'no-etcd', text: 'its etcd has stopped' }
  return exitReason(output.trimEnd().split('\n').slice(-RECENT_LINES).join('\n'))
}

interface LogLine {
  readonly text: string
  readonly isError: boolean
}

const zapSchema = z.object({ level: z.string(), msg: z.string(), error: z.string().optional() })

function parseLine(line: string): LogLine | null {
  const text = line.trim()
  if (text === '') return null

  // Parse a logrus line, `level=… msg=… error=…`. Allow other fields between `msg` and `error`, as k0s logs them there.
  const logrusMatch =
    /\blevel=(\w+) msg=("(?:[^"\\]|\\.)*"|\S+)(?:(?: \w+=(?:"(?:[^"\\]|\\.)*"|[^"\s]\S*))*? error=("(?:[^"\\]|\\.)*"|\S+))?/.exec(
      text,
    )
  if (logrusMatch !== null) {
    const [, level = '', message = '', error] = logrusMatch
    const combined = error === undefined ? unquote(message) : `${unquote(message)}: ${unquote(error)}`
    return { text: combined, isError: /^(error|fatal|panic)$/.test(level) }
  }

  if (text.startsWith('{')) {
    const zapEntry = zapSchema.safeParse(jsonOrNull(text)).data
    if (zapEntry === undefined) return null
    const combined = zapEntry.error === undefined ? zapEntry.msg : `${zapEntry.msg}: ${zapEntry.error}`
    return { text: combined, isError: /^(error|dpanic|panic|fatal)$/.test(zapEntry.level) }
  }

  const klogMatch = /^([IWEF])\d{4} [\d:.]+\s+\d+ \S+\] (.*)$/.exec(text)
  if (klogMatch !== null) return { text: klogMatch[2] ?? '', isError: klogMatch[1] === 'F' }

  // Skip stack traces, and the usage text that follows an unknown flag.
  if (/^(goroutine |\S+\.go:\d+|--?\w|\S+\(.*\)$)/.test(text)) return null
  return { text, isError: /^(panic: |fatal error: |Incorrect Usage|error: |Error: )/.test(text) }
}

function unquote(text: string): string {
  if (!text.startsWith('"')) return text
  try {
    return z.string().parse(JSON.parse(text))
  } catch {
    return text.slice(1, -1)
  }
}

export const extractFlagName = (text: string): string => /(-{1,2}[A-Za-z][\w-]*)/.exec(text)?.[1] ?? text

export const truncateMessage = (text: string): string => (text.length > 300 ? `${text.slice(0, 299)}…` : text)
