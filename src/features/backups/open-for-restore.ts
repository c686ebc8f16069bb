/** Decrypts a backup for a restore, and deletes the decrypted copy if no restore follows. */
import { existsSync } from 'node:fs'
import { readdir, rm, stat, utimes } from 'node:fs/promises'
import { join } from 'node:path'
import type { Digest } from '../../core/base/ids.ts'
import type { Token } from '../../core/base/token.ts'
import type { Manifest } from '../../core/kubernetes/settings.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import { openedBackupPath } from '../../host/distribution/opened-backup.ts'
import { needSpace } from '../../host/downloads/store.ts'
import { BackupError } from './backup-errors.ts'
import { checkBackup, openBackup } from './backup-file.ts'
import { type BackupPlaces, isServer } from './backup-places.ts'
import type { BackupOptions, RestorableBackup } from './backups.ts'
import { findBackup } from './find-backup.ts'
import { adoptManifests, takeoverOf, unpackManifests } from './takeover.ts'

/** How long the user has to confirm a restore. */
const OPENED_MS = 60 * 60_000

export async function openForRestore(
  from: string,
  given: Token | null,
  places: BackupPlaces,
  options: BackupOptions,
): Promise<RestorableBackup> {
  const { directory, distribution, log } = options
  const cluster = places.cluster()
  if (!isServer(cluster))
    throw new BackupError(
      'cannot restore a backup: this node is not a server',
      `run this on a server: ${cluster.servers.map(({ name }) => name).join(', ')}`,
    )
  try {
    const path = await findBackup(from, cluster, places, log)
    const tokens = [given, ...options.tokens()].filter((token) => token !== null)
    const checked = await checkBackup(path, from)
    const { about, id } = checked
    if (about.kind !== cluster.kind)
      throw new BackupError(
        `${from} is a backup of ${about.kind}, but this cluster runs ${cluster.kind}`,
        `create a cluster with \`distribution: {kind: ${about.kind}}\`, and restore the backup there`,
      )
    await makeDirectoryDurably(directory)
    await needSpace(directory, about.bytes, from)
    // The path depends only on the backup's ID, so a repeated command unpacks into the same directory.
    const place = openedBackupPath(directory, id)
    const opened = await openBackup(path, tokens, place, from)
    await distribution.checkBackup(opened)
    const { kind, kubernetes } = cluster
    if (kind === 'etcd' || kubernetes === null) return { ...checked, takeover: null }
    const here = { kind, settings: kubernetes, isSame: about.cluster === cluster.id }
    const takeover = takeoverOf(opened.settings, here, from)
    await unpackManifests(opened.settings, takeover, place)
    return { ...checked, takeover }
  } finally {
    await rm(places.work, { recursive: true, force: true })
  }
}

export async function holdOpened(id: Digest, options: BackupOptions): Promise<readonly Manifest[] | null> {
  const opened = openedBackupPath(options.directory, id)
  if (!existsSync(join(opened, 'snapshot'))) return null
  const now = new Date(options.clock.now())
  await utimes(opened, now, now)
  return options.cluster()?.kubernetes == null ? [] : adoptManifests(opened, options.content)
}

/** Deletes unpacked backups that have been unused for an hour, because they contain secrets. */
export async function deleteStaleUnpacked({ directory, clock }: BackupOptions): Promise<void> {
  const opened = join(directory, 'open')
  for (const id of await readdir(opened).catch(() => [])) {
    const { mtimeMs } = await stat(join(opened, id))
    if (clock.now() - mtimeMs > OPENED_MS) await rm(join(opened, id), { recursive: true, force: true })
  }
}
