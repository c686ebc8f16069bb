import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { BackupError } from '../../../src/features/backups/backup-errors.ts'
import { checkBackup, openBackup } from '../../../src/features/backups/backup-file.ts'
import { testDirectory } from '../../directories.ts'
import { backupIn, SECRETS, token } from './fixtures.ts'

const RECORDED = join(import.meta.dirname, '../../fixtures/backups')

describe('a datastore backup from an earlier release', () => {
  const opened = async (file: string) => {
    const found = await openBackup(join(RECORDED, file), [token()], testDirectory(), file)
    expect(readFileSync(found.path, 'utf8')).toBe('stands for a snapshot of etcd\n')
    expect(found.secrets).toEqual(SECRETS)
    return found.settings
  }

  it('can be read although it contains no cluster settings', async () => {
    expect(await opened('3613af61.backup')).toBeNull()
  })

  it.each(['with-settings.backup', 'level-16.backup'])(
    'still yields its manifests and k3s settings, as checked with the fixture %s',
    async (file) => {
      const settings = await opened(file)
      expect(settings).toMatchObject({
        manifests: [{ name: 'shop', url: null }],
        fixed: {
          'cluster-cidr': '10.52.0.0/16',
          'service-cidr': '10.43.0.0/16',
          'secrets-encryption': 'true',
        },
      })
      expect(String(gunzipSync(Buffer.from(settings?.manifests[0]?.packed ?? '', 'base64')))).toContain(
        'name: shop',
      )
    },
  )
})

describe('a datastore backup file', () => {
  it('stores the cluster settings and a large manifest encrypted, and returns both unchanged', async () => {
    const directory = testDirectory()
    const packed = randomBytes(400_000).toString('base64')
    const manifests = [{ name: 'till', url: null, sha256: 'cd'.repeat(32), packed }]
    const settings = { manifests, fixed: {}, args: ['--tls-san=käse.example'] }
    const { path } = await backupIn(directory, 'first', 1_000, 300_000, settings)
    const opened = await openBackup(path, [token()], join(directory, 'open'), 'first')
    expect(opened.settings).toEqual(settings)
    expect(readFileSync(opened.path).equals(readFileSync(join(directory, 'snapshot')))).toBe(true)
    for (const text of ['tls-san', packed.slice(0, 20)]) expect(readFileSync(path).includes(text)).toBe(false)
  })

  it('can be decrypted with the network token alone, and contains no secrets in plain text', async () => {
    const directory = testDirectory()
    const { path, about, id } = await backupIn(directory)
    expect(about).toMatchObject({ name: 'first', node: 'rack-1', network: 'shop-12' })
    expect(id).toMatch(/^[0-9a-f]{64}$/)
    const opened = await openBackup(path, [token(2), token()], join(directory, 'open'), 'first')
    expect(opened.secrets).toEqual(SECRETS)
    expect(readFileSync(opened.path)).toEqual(readFileSync(join(directory, 'snapshot')))
    expect(readFileSync(path, 'latin1')).not.toContain('hush')
  })

  it('can be decrypted and unpacked even if the datastore was empty', async () => {
    const directory = testDirectory()
    const { path } = await backupIn(directory, 'empty', 1, 0)
    const opened = await openBackup(path, [token()], join(directory, 'open'), 'empty')
    expect(readFileSync(opened.path)).toHaveLength(32)
  })

  it('is rejected immediately if it is a directory or a named pipe', async () => {
    const directory = testDirectory()
    execFileSync('mkfifo', [join(directory, 'pipe')])
    for (const path of [directory, join(directory, 'pipe')])
      await expect(checkBackup(path, 'it')).rejects.toThrow(/not a file/)
  })

  it('cannot be opened with a different token, and the error suggests --token-file', async () => {
    const directory = testDirectory()
    const { path } = await backupIn(directory)
    const opening = openBackup(path, [token(2)], join(directory, 'open'), 'first')
    await expect(opening).rejects.toThrow(/does not know/)
    await expect(opening).rejects.toMatchObject({ hint: expect.stringContaining('--token-file') })
    expect(readdirSync(directory)).not.toContain('open')
  })

  it('causes a "could not unpack" error, not a corruption error, if the target directory is unwritable', async () => {
    const { path } = await backupIn(testDirectory())
    // /proc allows no directories, not even for root.
    const opening = openBackup(path, [token()], '/proc/muster/open', 'first')
    await expect(opening).rejects.toThrow(/could not unpack first/)
  })

  it.each([
    ['has a flipped bit', (bytes: Buffer) => bytes.fill((bytes[9_000] ?? 0) ^ 1, 9_000, 9_001)],
    [
      'has a modified header',
      (bytes: Buffer) => Buffer.from(bytes.toString('latin1').replace('rack-1', 'rack-2'), 'latin1'),
    ],
    ['is truncated', (bytes: Buffer) => bytes.subarray(0, -1_000)],
    ['is truncated inside its header', (bytes: Buffer) => bytes.subarray(0, 40)],
    ['contains arbitrary text instead of a backup', () => Buffer.from('hello')],
    ['is empty', () => Buffer.alloc(0)],
  ])('is reported as damaged if the file %s', async (_, corrupt) => {
    const { path } = await backupIn(testDirectory())
    writeFileSync(path, corrupt(readFileSync(path)))
    await expect(checkBackup(path, 'first')).rejects.toThrow(BackupError)
    await expect(checkBackup(path, 'first')).rejects.toThrow(/first is damaged/)
  })
})

describe('a full disk leaves no partial file', () => {
  it('when a backup is written', async () => {
    const directory = testDirectory()
    symlinkSync('/dev/full', join(directory, 'first.sealed.part'))
    await expect(backupIn(directory)).rejects.toThrow('ENOSPC')
    expect(readdirSync(directory)).toEqual(['snapshot'])
  })

  it('when a backup is decrypted', async () => {
    const { path } = await backupIn(testDirectory())
    const directory = testDirectory()
    symlinkSync('/dev/full', join(directory, 'snapshot.part'))
    await expect(openBackup(path, [token()], directory, 'first')).rejects.toThrow(
      /could not unpack first: .*ENOSPC/,
    )
    expect(existsSync(directory)).toBe(false)
  })
})
