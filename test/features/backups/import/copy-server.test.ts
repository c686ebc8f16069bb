import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { copyServer } from '../../../../src/features/backups/import/copy-server.ts'
import { testDirectory } from '../../../directories.ts'

/** Creates files that each contain their own path, and symlinks from `links`, which maps paths to targets. */
function disk(files: readonly string[], links: Readonly<Record<string, string>>): (path: string) => string {
  const directory = testDirectory()
  const at = (path: string): string => join(directory, path)
  for (const path of [...files, ...Object.keys(links)]) mkdirSync(dirname(at(path)), { recursive: true })
  for (const path of files) writeFileSync(at(path), path)
  for (const [path, target] of Object.entries(links)) symlinkSync(at(target), at(path))
  return at
}

const KEYS = ['server/tls/server-ca.crt', 'server/cred/passwd', 'server/token']

describe('copying an existing k3s server’s data for an import into muster', () => {
  it('dereferences symlinks, so that writes to the copy never reach the original', async () => {
    const files = [
      'ssd/member/snap/db',
      'nvme/0.wal',
      'vault/tls/server-ca.crt',
      'vault/passwd',
      'vault/token',
    ]
    const at = disk(files, {
      'server/db/etcd': 'ssd',
      'ssd/member/wal': 'nvme',
      'server/tls': 'vault/tls',
      'server/cred/passwd': 'vault/passwd',
      'server/token': 'vault/token',
    })
    await copyServer(at('server'), at('copy'), false)
    const copied = readdirSync(at('copy'), { recursive: true, withFileTypes: true })
      .filter((entry) => !entry.isDirectory())
      .map(({ parentPath, name }) => join(parentPath, name))
    expect(copied.map((path) => readFileSync(path, 'utf8')).sort()).toEqual([...files].sort())
    for (const path of copied) writeFileSync(path, 'written by k3s')
    expect(files.map((path) => readFileSync(at(path), 'utf8'))).toEqual(files)
  })

  it('includes the SQLite write-ahead log even if the database file is a symlink to another directory', async () => {
    const at = disk([...KEYS, 'ssd/k3s.db', 'ssd/k3s.db-wal', 'ssd/other'], {
      'server/db/state.db': 'ssd/k3s.db',
    })
    await copyServer(at('server'), at('copy'), true)
    expect(readdirSync(at('copy/db'))).toEqual(['state.db', 'state.db-wal'])
    expect(readFileSync(at('copy/db/state.db-wal'), 'utf8')).toBe('ssd/k3s.db-wal')
  })

  it('fails if the copy contains a symlink, through which k3s could write to the original', async () => {
    const at = disk([...KEYS, 'server/db/state.db'], { 'copy/db/etcd': 'server/db' })
    await expect(copyServer(at('server'), at('copy'), true)).rejects.toThrow(
      'contains the symbolic link etcd',
    )
  })

  it('fails with a hint if a symlink points to an unmounted disk', async () => {
    const at = disk([...KEYS, 'server/db/etcd/member/snap/db'], { 'server/db/etcd/member/wal': 'unmounted' })
    await expect(copyServer(at('server'), at('copy'), false)).rejects.toMatchObject({
      message: expect.stringMatching(/cannot be copied: .*member\/wal/),
      hint: expect.stringMatching(/mount the disk/),
    })
  })
})
