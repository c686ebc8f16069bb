/**
 * Finds in a program's last output why it exited. Lines are logrus' (`time=… level=… msg=…`), zap's JSON
 * (etcd), klog's (`E1125 12:00:00.000000 …`), or plain text (usage, panics).
 */
import * as z from 'zod'
import type { ProgramInfo } from '../kubernetes/program/program-info.ts'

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
  | 'no-space'
  | 'learner-waits'
  | 'no-etcd'
  | 'never-began'
  | 'newer-files'
  | 'other-settings'
  | 'damaged'
  | 'unwritable'
  | 'removed'
  | 'unreachable'
  | 'other'

export interface ExitReason {
  readonly cause: ExitCause
  /** One line, at most 300 characters. */
  readonly text: string
  /** That of the first exit in a row, if it was another: the later ones may only follow from it. */
  readonly first?: string
}

/**
 * How etcd reports data that a power cut or a disk has damaged. It repairs a log whose last entry was cut
 * off. Anything else fails at every start:
 *
 *     walpb: crc mismatch, wal: max entry size limit exceeded     an entry of the log is garbage
 *     proto: illegal wireType, proto: Record: illegal tag         the same, in one of 25 such logs
 *     cannot use none as id                                       the log is empty
 *     failed to recover v3 backend from snapshot                  the database is gone, or older than its snapshot
 *     invalid database, failed to get all reachable pages         a page of the database is garbage
 *     Was the raft log corrupted, truncated, or lost?             the log lacks entries that the others count on
 */
const DAMAGE =
  /(?:walpb|wal|snap): crc mismatch|proto: (?:\w+: )?(?:illegal|wrong) |wal: max entry size limit exceeded|cannot use none as id|failed to recover v3 backend from snapshot|invalid database|failed to get all reachable pages|Was the raft log corrupted/

/** Read-only after an error, or unreadable. About /proc and /sys the same words only mean a container. */
const UNWRITABLE = /^(?!.*\/(?:proc|sys)\/).*(?:read-only file system|input\/output error)/i

/** k3s and k0s report disk errors alike. */
export const DISK_CAUSES: readonly (readonly [RegExp, ExitCause])[] = [
  [DAMAGE, 'damaged'],
  [/no space left on device|disk quota exceeded/, 'no-space'],
  [UNWRITABLE, 'unwritable'],
]

export type CausePatterns = readonly (readonly [RegExp, ExitCause])[]

/** From another machine. The program's own components refuse each other while they start. */
export const CONNECTION_REFUSED = /(?<!127\.0\.0\.1:\d{1,5}: (?:connect: )?)connection refused/

/** @param causes patterns, the more telling first: a consequence may be logged before or after its cause */
export function findExitReason(causes: CausePatterns, output: string): ExitReason {
  const lines = output.split('\n').flatMap((line) => parseLine(line) ?? [])
  const grave = lines.filter(({ isGrave }) => isGrave)
  // Only a removed member logs this. It may retry for minutes, so the line can be far up.
  const isLast = ([, cause]: CausePatterns[number]): boolean => cause === 'removed'
  for (const [pattern, cause] of causes.filter(isLast)) {
    const found = lines.findLast(({ text }) => pattern.test(text))
    if (found !== undefined) return { cause, text: shortened(found.text) }
  }
  // Info and warnings also repeat what other machines say, so they count only without errors.
  for (const group of [grave, lines.slice(-LINES_READ)]) {
    for (const [pattern, cause] of causes) {
      const found = group.findLast(({ text }) => pattern.test(text))
      if (found !== undefined) return { cause, text: shortened(found.text) }
    }
  }
  const last = grave.at(-1) ?? lines.at(-1)
  return { cause: 'other', text: shortened(last?.text ?? 'nothing') }
}

/** Where none is an error. */
const LINES_READ = 20

/** Of a running program only the newest lines count, except for a removal, and for an etcd that has ended. */
export function reasonWhileRunning(
  { exitReason, withoutEtcd }: Pick<ProgramInfo, 'exitReason' | 'withoutEtcd'>,
  output: string,
): ExitReason {
  const all = exitReason(output)
  if (all.cause === 'removed') return all
  if (withoutEtcd?.test(output)) return { cause: 'no-etcd', text: 'its etcd is over' }
  return exitReason(output.trimEnd().split('\n').slice(-LINES_READ).join('\n'))
}

interface Line {
  readonly text: string
  readonly isGrave: boolean
}

const zapSchema = z.object({ level: z.string(), msg: z.string(), error: z.string().optional() })

function parseLine(line: string): Line | null {
  const text = line.trim()
  if (text === '') return null
  // Between the two, k0s names the component.
  const logrus =
    /\blevel=(\w+) msg=("(?:[^"\\]|\\.)*"|\S+)(?:(?: \w+=(?:"(?:[^"\\]|\\.)*"|[^"\s]\S*))*? error=("(?:[^"\\]|\\.)*"|\S+))?/.exec(
      text,
    )
  if (logrus !== null) {
    const [, level = '', message = '', error] = logrus
    const combined = error === undefined ? unquoted(message) : `${unquoted(message)}: ${unquoted(error)}`
    return { text: combined, isGrave: /^(error|fatal|panic)$/.test(level) }
  }
  if (text.startsWith('{')) {
    const zap = parseZap(text)
    if (zap === null) return null
    const combined = zap.error === undefined ? zap.msg : `${zap.msg}: ${zap.error}`
    return { text: combined, isGrave: /^(error|dpanic|panic|fatal)$/.test(zap.level) }
  }
  const klog = /^([IWEF])\d{4} [\d:.]+\s+\d+ \S+\] (.*)$/.exec(text)
  if (klog !== null) return { text: klog[2] ?? '', isGrave: klog[1] === 'F' }
  // A stack trace, or the list of all flags after a wrong one.
  if (/^(goroutine |\S+\.go:\d+|--?\w|\S+\(.*\)$)/.test(text)) return null
  return { text, isGrave: /^(panic: |fatal error: |Incorrect Usage|error: |Error: )/.test(text) }
}

function parseZap(text: string): z.infer<typeof zapSchema> | null {
  try {
    return zapSchema.parse(JSON.parse(text))
  } catch {
    return null
  }
}

function unquoted(text: string): string {
  if (!text.startsWith('"')) return text
  try {
    return z.string().parse(JSON.parse(text))
  } catch {
    return text.slice(1, -1)
  }
}

export const flagIn = (text: string): string => /(-{1,2}[A-Za-z][\w-]*)/.exec(text)?.[1] ?? text

const shortened = (text: string): string => (text.length > 300 ? `${text.slice(0, 299)}…` : text)
