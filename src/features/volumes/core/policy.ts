/** Reads a volume's backup method and failover setting from the annotations of its PersistentVolumeClaim. */
import * as z from 'zod'
import { parseDurationMs } from '../../../core/base/duration.ts'
import type { Inferred } from '../../../core/base/inferred.ts'
import { findIneffectiveKeys } from '../../../core/kubernetes/known-keys.ts'

export const BACKUP_ANNOTATION = 'muster.dev/backup'
export const PAUSE_ANNOTATION = 'muster.dev/backup-pause'
export const COMMAND_ANNOTATION = 'muster.dev/backup-command'
export const CONTAINER_ANNOTATION = 'muster.dev/backup-container'
export const DUMP_FILE_ANNOTATION = 'muster.dev/backup-file'
export const FAILOVER_ANNOTATION = 'muster.dev/failover'
/** This annotation is for pods, but CloudNativePG can only set it on pods and their claims together. */
const INHERITED_ANNOTATION = 'muster.dev/end-when-lost'

/** The default limit for pausing an app during a backup. It is short, so that clients and probes tolerate the pause. */
const DEFAULT_PAUSE_DURATION_MS = 2_000
const PAUSE_DURATION_MAX_MS = 60_000

export const methodSchema = z.discriminatedUnion('kind', [
  z.object({ kind: z.literal('paused'), pauseMs: z.number().min(1).max(PAUSE_DURATION_MAX_MS) }),
  z.object({
    kind: z.literal('dump'),
    command: z.string(),
    container: z.string().optional(),
    file: z.string().optional(),
    /** The limit of the pause that follows the command if no `file` is named. It is absent for live backups. */
    pauseMs: z.number().optional(),
  }),
  z.object({ kind: z.literal('live') }),
  /**
   * Backs up the volume's files directly, without a temporary copy. Moves and final backups use this, once no pod runs.
   */
  z.object({ kind: z.literal('stopped') }),
])
export type BackupMethod = Inferred<typeof methodSchema>

export interface BackupPolicy {
  /** The backup method, or null if backups are disabled for the volume. */
  readonly method: BackupMethod | null
  /** Whether the volume has a standby copy, to which its pods fail over. */
  readonly hasFailover: boolean
  /** The longest pause for a standby copy, which needs one even if backups do not. Set only with `hasFailover`. */
  readonly standbyPauseMs?: number
  /** The error in the claim's annotations, if any. Backups then use the default, so a typo cannot stop them. */
  readonly annotationError: string | null
}

export function parseBackupPolicy(
  annotations: Readonly<Record<string, string>>,
  labels: Readonly<Record<string, string>> = {},
): BackupPolicy {
  const [keyError = null] = findIneffectiveKeys('PersistentVolumeClaim', {
    annotations: Object.keys(annotations).filter((key) => key !== INHERITED_ANNOTATION),
    labels: Object.keys(labels),
  }).map(({ subject, reason }) => `${subject} has no effect: ${reason}`)
  const { method, annotationError } = parseCopyPolicy(annotations)
  const failover = annotations[FAILOVER_ANNOTATION]?.trim().toLowerCase() ?? 'false'
  const failoverError = ['true', 'false'].includes(failover)
    ? null
    : `${FAILOVER_ANNOTATION} must be "true" or "false"`
  const policy = {
    method,
    hasFailover: failover === 'true',
    ...(failover === 'true' && { standbyPauseMs: parsePauseMs(annotations) ?? DEFAULT_PAUSE_DURATION_MS }),
    annotationError: failoverError ?? annotationError ?? keyError,
  }

  const [command, container, file] = [COMMAND_ANNOTATION, CONTAINER_ANNOTATION, DUMP_FILE_ANNOTATION].map(
    (key) => annotations[key]?.trim() || undefined,
  )
  if (policy.method === null || command === undefined) return policy

  return { ...policy, method: { ...policy.method, kind: 'dump', command, container, file } }
}

/** Reads how the volume's files are copied if no dump command is set. */
function parseCopyPolicy(annotations: Readonly<Record<string, string>>): Omit<BackupPolicy, 'hasFailover'> {
  const mode = annotations[BACKUP_ANNOTATION]?.trim().toLowerCase() ?? 'paused'
  if (mode === 'none') return { method: null, annotationError: null }
  if (mode === 'live') return { method: { kind: 'live' }, annotationError: null }

  const annotationError = mode === 'paused' ? null : `${BACKUP_ANNOTATION} must be paused, live or none`
  const pauseMs = parsePauseMs(annotations)
  return pauseMs !== null
    ? { method: { kind: 'paused', pauseMs }, annotationError }
    : {
        method: { kind: 'paused', pauseMs: DEFAULT_PAUSE_DURATION_MS },
        annotationError: `${PAUSE_ANNOTATION} must be a duration of up to 60s, such as 5s`,
      }
}

/** Returns null if the annotation is invalid. */
function parsePauseMs(annotations: Readonly<Record<string, string>>): number | null {
  const text = annotations[PAUSE_ANNOTATION]
  const pauseMs = text === undefined ? DEFAULT_PAUSE_DURATION_MS : (parseDurationMs(text.trim()) ?? 0)
  return pauseMs > 0 && pauseMs <= PAUSE_DURATION_MAX_MS ? pauseMs : null
}
