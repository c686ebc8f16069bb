/** Merges the backup lists of all locations, and converts them for scheduling and retention. */
import { errorText } from '../../core/base/error-text.ts'
import type { Digest } from '../../core/base/ids.ts'
import type { CheckedBackup } from './backup-file.ts'
import { BACKUP_TRIGGERS, type BackupSummary, ONLY_SERVERS_REASON, outdatedBackups } from './core/schedule.ts'
import type { UnreadableBackup } from './core/unreadable.ts'
import type { BackupSource, StoredBackup } from './destination.ts'

export interface ListedBackup extends Omit<CheckedBackup, 'about'> {
  /** The backup's header. */
  readonly about: CheckedBackup['about']
  /** The locations that have a copy of the backup. */
  readonly places: readonly { readonly name: string; readonly verifiedAt: number | null }[]
}

export interface BackupListing {
  /** The backups, newest first. */
  readonly backups: readonly ListedBackup[]
  /** The locations that could not be listed. */
  readonly silent: readonly { readonly name: string; readonly why: string; readonly isForbidden?: boolean }[]
  /** The backup files whose header cannot be read, and of which no location has a readable copy. */
  readonly unreadable: readonly UnreadableBackup[]
}

const LIST_TIMEOUT_MS = 10_000

/**
 * Merges the backup lists of all sources.
 * @param forbidden servers that this machine may not query because it is an agent; they are listed as unavailable
 */
export async function listBackups(
  sources: readonly Pick<BackupSource, 'name' | 'list'>[],
  forbidden: readonly { readonly name: string }[],
): Promise<BackupListing> {
  const unreachable: BackupListing['silent'][number][] = forbidden.map(({ name }) => ({
    name,
    why: ONLY_SERVERS_REASON,
    isForbidden: true,
  }))
  const backupsById = new Map<string, ListedBackup>()
  const skipped: UnreadableBackup[] = []

  const lists = await Promise.all(
    sources.map(async (source) => {
      try {
        return await withListTimeout(source.list((name) => skipped.push({ name, place: source.name })))
      } catch (error) {
        unreachable.push({ name: source.name, why: errorText(error) })
        return []
      }
    }),
  )

  for (const [i, list] of lists.entries()) {
    const name = sources[i]?.name ?? ''
    for (const { verifiedAt, ...backup } of list) {
      const merged = backupsById.get(backup.id) ?? { ...backup, places: [] }
      backupsById.set(backup.id, { ...merged, places: [...merged.places, { name, verifiedAt }] })
    }
  }

  const backups = [...backupsById.values()].sort((a, b) => b.about.at - a.about.at)
  const readableNames = new Set(backups.map(({ about }) => about.name))
  return { backups, silent: unreachable, unreadable: skipped.filter(({ name }) => !readableNames.has(name)) }
}

export const withListTimeout = <T>(answer: Promise<T>): Promise<T> => {
  const timeout = Promise.withResolvers<never>()
  const timer = setTimeout(() => timeout.reject(new Error('no answer in time')), LIST_TIMEOUT_MS)
  return Promise.race([answer, timeout.promise]).finally(() => clearTimeout(timer))
}

const retentionCategoryOf = ({
  isScheduled,
  name,
}: CheckedBackup['about']): Pick<BackupSummary, 'isScheduled' | 'occasion'> => ({
  isScheduled,
  occasion: BACKUP_TRIGGERS.find((trigger) => isScheduled && name.startsWith(`${trigger}-`)),
})

export const scheduleViewOfStored = ({ id, about, verifiedAt }: StoredBackup): BackupSummary => ({
  id,
  at: about.at,
  ...retentionCategoryOf(about),
  isVerified: verifiedAt !== null,
})

export const backupsOfCluster = (cluster: Digest, backups: readonly StoredBackup[]): StoredBackup[] =>
  backups.filter(({ about }) => about.cluster === cluster)

export const beyondRetention = (
  storedBackups: readonly StoredBackup[],
  retainCount: number,
  now: number,
): string[] => outdatedBackups(storedBackups.map(scheduleViewOfStored), retainCount, now)

export const scheduleView = ({ id, about, places }: ListedBackup): BackupSummary => ({
  id,
  at: about.at,
  ...retentionCategoryOf(about),
  isVerified: places.some(({ verifiedAt }) => verifiedAt !== null),
})
