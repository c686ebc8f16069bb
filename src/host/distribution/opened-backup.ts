/**
 * Reads an "opened" backup: one that was decrypted and unpacked here for a restore. The plan refers to it by ID:
 *
 *     <state>/backups/open/<id>/snapshot       as etcd or k0s made it
 *     <state>/backups/open/<id>/secrets.json   the secrets that a restore also needs
 *     <state>/backups/open/<id>/version.json   the version that made the backup, or null if that is unknown
 */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as z from 'zod'
import type { Digest } from '../../core/base/ids.ts'
import { writeDurably } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { backupMissing } from './datastore-problems.ts'

export const backupSecretsSchema = z.record(z.string().max(64), z.string().max(4_096))
export type BackupSecrets = Readonly<z.infer<typeof backupSecretsSchema>>

export interface DatastoreSnapshot {
  readonly path: string
  readonly secrets: BackupSecrets
  readonly version: string | null
  /** The snapshot's etcd revision and key count, or null if etcdutl did not inspect it. */
  readonly status: { readonly revision: number; readonly keys: number } | null
}

export interface OpenedBackup {
  readonly path: string
  readonly secrets: BackupSecrets
}

export const openedBackupPath = (backupsDirectory: string, id: Digest): string =>
  join(backupsDirectory, 'open', id)

/** `directory` is the distribution's state directory, a sibling of `backups`. */
const openedBackupFor = (directory: string, id: Digest): string =>
  openedBackupPath(join(dirname(directory), 'backups'), id)

export const writeOpenedVersion = (backupDirectory: string, version: string | null): Promise<void> =>
  writeDurably(join(backupDirectory, 'version.json'), JSON.stringify(version))

export const readOpenedVersion = (directory: string, id: Digest): string | null =>
  readJsonFile(join(openedBackupFor(directory, id), 'version.json'), z.string().max(128))

export async function readOpenedBackup(directory: string, id: Digest): Promise<OpenedBackup> {
  const backupDirectory = openedBackupFor(directory, id)
  const path = join(backupDirectory, 'snapshot')
  if (!existsSync(path)) throw backupMissing(id, backupDirectory)

  const secrets = backupSecretsSchema.parse(
    JSON.parse(await readFile(join(backupDirectory, 'secrets.json'), 'utf8')),
  )
  return { path, secrets }
}
