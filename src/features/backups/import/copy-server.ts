/**
 * Copies the parts of a k3s server directory that an import needs. k3s later writes to the copy, so the copy must not
 * contain symlinks to the original data. For example, `db/etcd` is often a symlink to a faster disk.
 */
import { cp, mkdir, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { needSpace } from '../../../host/downloads/store.ts'
import { BackupError } from '../backup-errors.ts'

/** Copies the datastore, the certificates and the credentials. */
export async function copyServer(server: string, copy: string, isSqlite: boolean): Promise<void> {
  try {
    const keys = ['tls', 'cred', 'token'].map((name) => ({ name, from: join(server, name) }))
    const data = isSqlite ? await sqliteFiles(server) : [{ name: 'db/etcd', from: join(server, 'db/etcd') }]
    await mkdir(join(copy, 'db'), { recursive: true, mode: 0o700 })
    // Require three times the database's size: for its copy, for its conversion to etcd, and for the etcd snapshot.
    await needSpace(copy, 3 * (await bytesBehind(data.map(({ from }) => from))), `a copy of ${server}/db`)
    for (const { name, from } of [...data, ...keys]) {
      await cp(from, join(copy, name), { recursive: true, dereference: true, preserveTimestamps: true })
    }
  } catch (error) {
    if (!['ENOENT', 'ELOOP'].includes(errorCode(error) ?? '')) throw error
    throw new BackupError(
      `the k3s directory ${server} cannot be copied: ${errorText(error)}`,
      'if the path is a symlink, mount the disk that it points to. Otherwise, run this command on a working server of the old cluster',
    )
  }
  const entries = await readdir(copy, { recursive: true, withFileTypes: true })
  const link = entries.find((entry) => entry.isSymbolicLink())
  if (link !== undefined) {
    throw new BackupError(
      `the copy of ${server} still contains the symbolic link ${link.name}, through which k3s could change the original data`,
      'copy k3s’ data directory with `cp -aL`, and pass the copy with --data-dir',
    )
  }
}

/** Lists k3s' SQLite files (`state.db`, `state.db-wal` and so on). If `state.db` is a symlink, it is resolved first. */
async function sqliteFiles(server: string): Promise<{ name: string; from: string }[]> {
  const real = await realpath(join(server, 'db/state.db'))
  const base = basename(real)
  return (await readdir(dirname(real)))
    .filter((name) => name === base || name.startsWith(`${base}-`))
    .map((name) => ({ name: `db/state.db${name.slice(base.length)}`, from: join(dirname(real), name) }))
}

/** Returns the total size of the files and directories, following symlinks. */
async function bytesBehind(paths: readonly string[]): Promise<number> {
  let bytes = 0
  for (const path of paths) {
    const found = await stat(path)
    const inside = found.isDirectory() ? await readdir(path) : []
    bytes += found.size + (await bytesBehind(inside.map((name) => join(path, name))))
  }
  return bytes
}
