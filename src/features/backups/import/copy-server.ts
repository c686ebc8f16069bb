/**
 * Copies what k3s needs of a server's directory. k3s then writes into the copy, so no link may be left in it:
 * people move `db/etcd` to a faster disk and leave a link behind.
 */
import { cp, mkdir, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { errorCode, errorText } from '../../../core/base/error-text.ts'
import { needSpace } from '../../../host/downloads/store.ts'
import { BackupError } from '../backup-errors.ts'

/** The datastore, and the keys to open it. */
export async function copyServer(server: string, copy: string, isSqlite: boolean): Promise<void> {
  try {
    const keys = ['tls', 'cred', 'token'].map((name) => ({ name, from: join(server, name) }))
    const data = isSqlite ? await sqliteFiles(server) : [{ name: 'db/etcd', from: join(server, 'db/etcd') }]
    await mkdir(join(copy, 'db'), { recursive: true, mode: 0o700 })
    // The copy, the etcd made of it, and the snapshot.
    await needSpace(copy, 3 * (await bytesBehind(data.map(({ from }) => from))), `a copy of ${server}/db`)
    for (const { name, from } of [...data, ...keys])
      await cp(from, join(copy, name), { recursive: true, dereference: true, preserveTimestamps: true })
  } catch (error) {
    if (!['ENOENT', 'ELOOP'].includes(errorCode(error) ?? '')) throw error
    throw new BackupError(
      `${server} cannot be copied: ${errorText(error)}`,
      'if that is a link, mount the disk that it points to; else run this on a working server of the old cluster',
    )
  }
  const entries = await readdir(copy, { recursive: true, withFileTypes: true })
  const link = entries.find((entry) => entry.isSymbolicLink())
  if (link !== undefined)
    throw new BackupError(
      `the copy of ${server} still has the link ${link.name}, through which k3s could change the original`,
      'copy k3s’ data directory with `cp -aL`, and name the copy with --data-dir',
    )
}

/** SQLite has its latest writes in files such as `state.db-wal`, beside the file that a link points to. */
async function sqliteFiles(server: string): Promise<{ name: string; from: string }[]> {
  const real = await realpath(join(server, 'db/state.db'))
  const base = basename(real)
  return (await readdir(dirname(real)))
    .filter((name) => name === base || name.startsWith(`${base}-`))
    .map((name) => ({ name: `db/state.db${name.slice(base.length)}`, from: join(dirname(real), name) }))
}

/** Follows links. */
async function bytesBehind(paths: readonly string[]): Promise<number> {
  let bytes = 0
  for (const path of paths) {
    const found = await stat(path)
    const inside = found.isDirectory() ? await readdir(path) : []
    bytes += found.size + (await bytesBehind(inside.map((name) => join(path, name))))
  }
  return bytes
}
