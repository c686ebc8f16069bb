/**
 * Describes Kubernetes volumes: how a command affects them, for its confirmation prompt, and how well they are backed up,
 * for the status.
 */

import * as z from 'zod'
import type { Inferred } from '../../base/inferred.ts'
import type { AppWarnings } from '../health.ts'

export const volumeSchema = z.object({
  name: z.string().max(253),
  /** The PersistentVolumeClaim as `namespace/name`, or null if the volume is unclaimed. */
  claim: z.string().max(512).nullable(),
  /** The machine that stores the volume's data, or null if several machines can access the volume. */
  machine: z.string().max(253).nullable(),
  path: z.string().max(4_096).nullable(),
  /** When the volume was created, as Unix time in milliseconds. */
  createdAt: z.number(),
  /** The age of the volume's newest backup. Absent if there is no backup. */
  backupAgeMs: z.number().optional(),
  /** For a Longhorn volume, the machines that have a healthy replica. */
  replicas: z.array(z.string().max(253)).max(64).optional(),
})
export type Volume = Inferred<typeof volumeSchema>

export const VOLUMES_MAX = 10_000
const LISTED_VOLUMES_MAX = 20

export interface VolumeAge {
  readonly claim: string
  /** The time of the volume's newest backup, or null if there is no backup yet. */
  readonly at: number | null
  readonly isLate: boolean
  /** Another server that stores the volume's newest backup, or null if no other machine has a copy. */
  readonly otherServer: string | null
  /** The time of the newest off-site backup that has both the volume and its app, or null if there is none. */
  readonly offSiteAt: number | null
}

/** The maximum number of volumes that the status lists. Volumes with the oldest backups come first. */
const OLDEST_BACKUPS_MAX = 8

export function volumeBackupSummary(ages: readonly VolumeAge[]): Pick<AppWarnings, 'saved' | 'protection'> {
  const backups = ages
    .flatMap(({ claim, at }) => (at === null ? [] : { claim, at }))
    .sort((a, b) => a.at - b.at)
  if (backups.length === 0) return {}

  const protection = {
    count: ages.length,
    onOtherServer: ages.filter(({ otherServer }) => otherServer !== null).length,
    offSite: ages.filter(({ offSiteAt }) => offSiteAt !== null).length,
    weakest: ages
      .toSorted((a, b) => (a.offSiteAt ?? 0) - (b.offSiteAt ?? 0))
      .slice(0, OLDEST_BACKUPS_MAX)
      .map(({ claim, otherServer, offSiteAt }) => ({ claim, otherServer, offSiteAt })),
  }

  return { saved: { count: backups.length, oldest: backups.slice(0, OLDEST_BACKUPS_MAX) }, protection }
}

export const volumeRestoreWarnings = (volumes: readonly Volume[]): string[] => [
  ...formatVolumeList(
    'These volumes keep their current data and machine. A volume whose claim is not in the backup waits until its app is applied again:',
    volumes,
  ),
  'A volume that was deleted since the backup comes back without its data, and its app waits for `muster volume restore`. On new machines, muster restores each volume that has a backup.',
]

function backupText(ageMs: number | undefined): string {
  if (ageMs === undefined) return 'no backup'
  const minutes = Math.ceil(ageMs / 60_000)
  return `backup ${minutes < 120 ? `${minutes} min` : `${Math.round(minutes / 60)} h`} old`
}

function formatVolumeList(heading: string, volumes: readonly Volume[]): string[] {
  if (volumes.length === 0) return []
  const lines = volumes.slice(0, LISTED_VOLUMES_MAX).map(({ name, claim, machine, path, backupAgeMs }) => {
    const machineText = machine === null ? '' : ` on ${machine}`
    return `  ${claim ?? name}${machineText}${path === null ? '' : `: ${path}`} (${backupText(backupAgeMs)})`
  })

  const unlistedCount = volumes.length - lines.length
  return [
    heading,
    ...lines,
    ...(unlistedCount === 0 ? [] : [`  and ${unlistedCount} more: see \`kubectl get pv\``]),
  ]
}
