/** Finds the backup that the user names, and fetches it if it is not on this machine. */
import { rm } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import type { WriteLog } from '../../host/base/log/log.ts'
import { BackupError } from './backup-errors.ts'
import { checkBackup } from './backup-file.ts'
import type { BackupLocations } from './backup-locations.ts'
import { isCalled } from './backup-names.ts'
import { SHORT_ID_LENGTH } from './core/schedule.ts'
import type { S3Destination } from './s3-destination.ts'
import type { BackupCluster } from './types.ts'

/**
 * Returns the local path of a backup file, after downloading the file to a temporary directory if necessary.
 * @param from the backup's name, ID prefix, absolute path or `s3://` URL
 */
export async function findBackup(
  from: string,
  cluster: BackupCluster,
  locations: BackupLocations,
  log: WriteLog,
): Promise<string> {
  const { local, workDirectory } = locations
  if (isAbsolute(from)) return from

  const path = join(workDirectory, 'found.backup')
  await rm(workDirectory, { recursive: true, force: true })
  await makeDirectoryDurably(workDirectory)

  if (from.startsWith('s3://')) {
    await fetchFromS3(locations.s3, from, path)
    return path
  }

  const { backups, silent: unreachable } = await locations.list(cluster)
  const matches = backups.filter(
    ({ id, about }) => isCalled(about, from) || (from.length >= 8 && id.startsWith(from)),
  )
  const [backup] = matches
  if (backup === undefined) {
    throw new BackupError(
      `no backup is called ${from}`,
      `see \`muster snapshot list\`${unreachable.length === 0 ? '' : `; no answer from ${unreachable.map(({ name }) => name).join(', ')}`}`,
    )
  }
  if (matches.length > 1) {
    const choices = matches.map(
      ({ id, about }) =>
        `${id.slice(0, SHORT_ID_LENGTH)} (made on ${about.node} at ${new Date(about.at).toISOString()})`,
    )
    throw new BackupError(
      `${from} is ambiguous: it matches ${matches.length} backups`,
      `pass the ID instead of the name: ${choices.join(' or ')}`,
    )
  }

  const { name } = backup.about
  const localSource = { name: cluster.self.name, take: async () => local.path(name) }
  const remoteSources = [...locations.peersOf(cluster), ...locations.offSite].map((source) => ({
    name: source.name,
    take: () => source.fetch(name, path).then(() => path),
  }))

  for (const source of [localSource, ...remoteSources].filter((candidate) =>
    backup.places.some((location) => location.name === candidate.name),
  )) {
    try {
      const fetchedPath = await source.take()
      if ((await checkBackup(fetchedPath, name)).id === backup.id) return fetchedPath
      throw new Error('it has a different backup under that name')
    } catch (error) {
      log('warn', 'backup.not-copied', { name, from: source.name, message: errorText(error) })
    }
  }

  throw new BackupError(
    `could not download the backup ${name} from any of its storage locations`,
    'try again; `muster logs` shows why each download failed',
  )
}

async function fetchFromS3(s3: S3Destination | null, from: string, path: string): Promise<void> {
  const throwDownloadError = (error: unknown): never => {
    throw error instanceof BackupError
      ? new BackupError(`cannot download the backup ${from}: ${error.message}`, error.hint)
      : error
  }

  const name = (await s3?.nameIn(from).catch(throwDownloadError)) ?? null
  if (s3 === null || name === null) {
    throw new BackupError(
      `cannot download the backup ${from}: this server has ${s3 === null ? 'no bucket' : `another bucket, ${s3.name}`}`,
      'set the backup’s bucket with `muster snapshot bucket set`, or download the backup and restore the file',
    )
  }
  await s3.fetch(name, path).catch(throwDownloadError)
}
