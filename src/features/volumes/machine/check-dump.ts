/** Checks that a dump command wrote its dump into the volume. */
import { join } from 'node:path'
import type { BackupMethod } from '../core/policy.ts'
import { type JobOptions, runTool } from '../tools.ts'

/** Some file systems round timestamps down to whole seconds. */
const TIMESTAMP_RESOLUTION_MS = 1_000

/**
 * Checks that an app's dump command, such as pg_dump, has written `file`, or any file in the volume if none is named.
 * Returns an error message, or null if the dump was written.
 */
export async function missingDumpReason(
  volume: string,
  { file }: Extract<BackupMethod, { kind: 'dump' }>,
  startedAt: number,
  jobOptions: JobOptions,
): Promise<string | null> {
  const newFileFilter = [
    '-type',
    'f',
    '-size',
    '+0',
    '-newerct',
    `@${(startedAt - TIMESTAMP_RESOLUTION_MS) / 1_000}`,
  ]
  const target = join(volume, join('/', file ?? ''))
  const firstMatch = await runTool('find', [target, ...newFileFilter, '-print', '-quit'], {
    ...jobOptions,
    isLive: true,
  })
  return firstMatch === '' ? `the dump command wrote nothing to ${file?.slice(0, 500) ?? 'the volume'}` : null
}
