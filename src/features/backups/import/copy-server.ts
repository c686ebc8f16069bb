/**
 * Copies the parts of a k3s server directory that an import needs. k3s later writes to the copy, so the copy must not
 * contain symlinks to the original data. For example, `db/etcd` is often a symlink to a faster disk.
 */
import { cp, mkdir, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { assertFreeSpace } from '../../../host/downloads/store.ts'
import { BackupError } from '../backup-errors.ts'

/** Copies the datastore, the certificates and the credentials. */
export async function copyServer(
  serverDirectory: string,
  copyDirectory: string,
  isSqlite: boolean,
): Promise<void> {
  try {
    const credentialFiles = ['tls', 'cred', 'token'].map((name) => ({
      name,
      from: join(serverDirectory, name),
    }))
    const databaseFiles = isSqlite
      ? await sqliteFiles(serverDirectory)
      : [{ name: 'db/etcd', from: join(serverDirectory, 'db/etcd') }]

    await mkdir(join(copyDirectory, 'db'), { recursive: true, mode: 0o700 })
    // Require three times the database's size: for its copy, for its conversion to etcd, and for the etcd snapshot.
    await assertFreeSpace(
      copyDirectory,
      3 * (await totalBytes(databaseFiles.map(({ from }) => from))),
      `a copy of ${serverDirectory}/db`,
    )
    for (const { name, from } of [...databaseFiles, ...credentialFiles]) {
      await cp(from, join(copyDirectory, name), {
        recursive: true,
        dereference: true,
        preserveTimestamps: true,
      })
    }
  } catch (error) {
    if (!['ENOENT', 'ELOOP'].includes(errorCode(error) ?? '')) throw error
    throw new BackupError(
      `the k3s directory ${serverDirectory} cannot be copied: ${errorText(error)}`,
      'if the path is a symlink, mount the disk that it points to. Otherwise, run this command on a working server of the old cluster',
    )
  }

  const entries = await readdir(copyDirectory, { recursive: true, withFileTypes: true })
  const link = entries.find((entry) => entry.isSymbolicLink())
  if (link !== undefined) {
    throw new BackupError(
      `the copy of ${serverDirectory} still contains the symbolic link ${link.name}, through which k3s could change the original data`,
      'copy k3s’ data directory with `cp -aL`, and pass the copy with --data-dir',
    )
  }
}

/** Lists k3s' SQLite files (`state.db`, `state.db-wal` and so on). If `state.db` is a symlink, it is resolved first. */
async function sqliteFiles(serverDirectory: string): Promise<{ name: string; from: string }[]> {
  const realPath = await realpath(join(serverDirectory, 'db/state.db'))
  const baseName = basename(realPath)
  return (await readdir(dirname(realPath)))
    .filter((name) => name === baseName || name.startsWith(`${baseName}-`))
    .map((name) => ({
      name: `db/state.db${name.slice(baseName.length)}`,
      from: join(dirname(realPath), name),
    }))
}

/** Returns the total size of the files and directories, following symlinks. */
async function totalBytes(paths: readonly string[]): Promise<number> {
  let bytes = 0
  for (const path of paths) {
    const stats = await stat(path)
    const children = stats.isDirectory() ? await readdir(path) : []
    bytes += stats.size + (await totalBytes(children.map((name) => join(path, name))))
  }
  return bytes
}
