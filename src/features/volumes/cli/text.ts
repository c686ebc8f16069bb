/** Parses and formats the PersistentVolumeClaim names, times and backup kinds of `muster volume`. */

import { type Command, Option } from 'commander'
import { UsageError } from '../../../cli/framework/errors.ts'
import { parseDurationMs } from '../../../core/base/duration.ts'
import { type Directory, directorySchema } from '../core/copies.ts'
import { claimSchema } from '../core/record.ts'
import type { CopyKind } from '../core/snapshots.ts'

export const CLAIM_HELP = 'NAMESPACE/NAME, or NAME in the namespace default'

export interface BackupOptions {
  readonly at?: string
  readonly live?: true
  readonly from?: string
}

export const withBackupOptions = (command: Command): Command =>
  command
    .option(
      '--at <time>',
      'use the newest backup up to this time, such as 2026-12-20T07:30Z, or of this age, such as 3h',
    )
    .option('--live', 'also consider backups that are listed as "live, may be corrupt"')
    .addOption(
      new Option(
        '--from <node:path>',
        'use this directory from `muster volume list --set-aside` instead of a backup',
      ).conflicts(['at', 'live']),
    )

/** Returns the request's `from` field for the option `--from`. */
export function parseFrom({ from }: BackupOptions): { from?: Directory } {
  if (from === undefined) return {}
  const [, machine, path] = /^([^:/]+):(\/.*?)\/*$/.exec(from) ?? []
  const directory = directorySchema.safeParse({ machine, path }).data
  if (directory !== undefined) return { from: directory }
  throw new UsageError(
    `--from ${JSON.stringify(from)} does not name a directory on a machine`,
    'use the form NODE:PATH, with a machine and a path from `muster volume list --set-aside`',
  )
}

export function parseClaim(arg: string): string {
  const claim = arg.includes('/') ? arg : `default/${arg}`
  if (claimSchema.safeParse(claim).success) return claim
  throw new UsageError(
    `${JSON.stringify(arg)} is not the name of a claim`,
    'use the form NAMESPACE/NAME, as shown by `muster volume list`',
  )
}

const TIME_PATTERN = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)?)? ?(?:UTC|(Z|[+-]\d\d:?\d\d))?$/

/**
 * Parses an age or a time, by default in the local time zone. A date or minute stands for its last instant, so that
 * backups made during that day or minute are included.
 */
export function parseTime(text: string, now: Date): number {
  const ageMs = parseDurationMs(text.replace(/ ago$/, ''))
  if (ageMs !== null) return now.getTime() - ageMs

  const [, day, minute = '23:59', second = ':59', zone = text.endsWith('UTC') ? 'Z' : ''] =
    TIME_PATTERN.exec(text) ?? []
  const timestamp = day === undefined ? Number.NaN : Date.parse(`${day}T${minute}${second}${zone}`)
  // Date.parse accepts 30 February as a day in March, so check that the date round-trips.
  if (!Number.isNaN(timestamp) && timeText(Date.parse(`${day}`)).startsWith(`${day}`)) return timestamp
  throw new UsageError(
    `${JSON.stringify(text)} is not a time`,
    'use a time such as 2026-12-20T07:30Z, "2026-12-20 08:30" for local time, or an age such as 3h',
  )
}

export const timeText = (timestamp: number): string => new Date(timestamp).toISOString().replace(/\.\d+/, '')

export const COPY_KIND_TEXT: Readonly<Record<CopyKind, string>> = {
  consistent: 'consistent',
  dump: 'live, with a dump',
  live: 'live',
  unfit: 'live, may be corrupt',
}
