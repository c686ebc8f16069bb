import dns from 'node:dns'
import { readFileSync, writeFileSync } from 'node:fs'
import { ClientRequest } from 'node:http'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { S3_CREDENTIALS } from '../../../lab/s3/bucket.ts'
import { testDirectory } from '../../directories.ts'
import { s3Location } from './destination-at.ts'
import { backupIn } from './fixtures.ts'
import { bucketAt } from './served-bucket.ts'

/** Resolves host names to loopback, like a provider's wildcard DNS record. Names with more labels do not exist. */
function resolveToLoopback(labelsMax = Number.POSITIVE_INFINITY): void {
  const here = vi.spyOn(dns, 'lookup')
  here.mockImplementation(((name: string, options: { all?: boolean }, tell: (...args: unknown[]) => void) => {
    if (name.split('.').length > labelsMax) tell(Object.assign(new Error(name), { code: 'ENOTFOUND' }))
    else if (options.all) tell(null, [{ address: '127.0.0.1', family: 4 }])
    else tell(null, '127.0.0.1', 4)
  }) as unknown as typeof dns.lookup)
  onTestFinished(() => here.mockRestore())
}

describe('the S3 backup destination', () => {
  it('fails with a hint that says what to correct if the credentials, the region or the bucket name are wrong', async () => {
    const { s3, keys, port } = await bucketAt()
    writeFileSync(keys, S3_CREDENTIALS.replace('lab/secret', 'another'))
    await expect(s3.list()).rejects.toMatchObject({
      message: expect.stringMatching(/403, SignatureDoesNotMatch/),
      hint: `correct aws_secret_access_key in ${keys}`,
    })
    writeFileSync(keys, S3_CREDENTIALS.replace('lab-key', 'another'))
    await expect(s3.list()).rejects.toMatchObject({
      hint: expect.stringMatching(/^correct aws_access_key_id/),
    })
    writeFileSync(keys, 'aws_access_key_id = lab-key\n')
    await expect(s3.list()).rejects.toThrow(/lacks aws_secret_access_key$/)
    writeFileSync(keys, S3_CREDENTIALS)
    const address = `http://127.0.0.1:${port}/backups`
    await expect(s3Location(address, keys, 'elsewhere').list()).rejects.toMatchObject({
      hint: expect.stringMatching(/^set the bucket’s region in backups.s3_region/),
    })
    await expect(s3Location(`${address}-old`, keys).list()).rejects.toMatchObject({
      message: expect.stringMatching(/404, NoSuchBucket/),
      hint: expect.stringMatching(/^create the bucket backups-old/),
    })
  })

  it('caches a backup’s header across listings', async () => {
    const { bucket, s3 } = await bucketAt('/backups')
    const { path, ...backup } = await backupIn(testDirectory())
    await s3.put(backup, path)
    for (let i = 0; i < 3; i++) await s3.list()
    expect(bucket.requests.filter((line) => line === 'GET first.backup')).toHaveLength(2)
  })

  it('uploads a large backup in parts, with the checksums that Object Lock requires', async () => {
    const { bucket, s3 } = await bucketAt()
    bucket.isLocked = true
    const { path, ...backup } = await backupIn(testDirectory(), 'large', 1_000, 6 * 1024 ** 2)
    await s3.put(backup, path)
    expect(bucket.objects.get('shop 12/large.backup')?.bytes.equals(readFileSync(path))).toBe(true)
    expect(await s3.list()).toMatchObject([{ id: backup.id, verifiedAt: expect.any(Number) }])
  })

  it('uploads in small writes, so that a slow uplink does not trigger the idle timeout', async () => {
    const { s3 } = await bucketAt()
    const { path, ...backup } = await backupIn(testDirectory(), 'large', 1_000, 6 * 1024 ** 2)
    const spies = [vi.spyOn(ClientRequest.prototype, 'write'), vi.spyOn(ClientRequest.prototype, 'end')]
    onTestFinished(() => void vi.restoreAllMocks())
    await s3.put(backup, path)
    const written = spies.flatMap(({ mock }) => mock.calls.map(([bytes]: unknown[]) => bytes))
    const sizes = written.filter((bytes) => bytes instanceof Uint8Array).map(({ length }) => length)
    expect(sizes.reduce((sum, size) => sum + size, 0)).toBeGreaterThanOrEqual(backup.bytes)
    expect(Math.max(...sizes)).toBeLessThanOrEqual(64 * 1024)
  })

  it('treats an empty continuation token from S3 as the last page of the backup list', async () => {
    const { bucket, s3 } = await bucketAt()
    bucket.hasEmptyToken = true
    bucket.page = 1
    expect(await s3.list()).toEqual([])
    const { path, ...backup } = await backupIn(testDirectory())
    await s3.put(backup, path)
    expect(await s3.list()).toMatchObject([{ id: backup.id, verifiedAt: expect.any(Number) }])
  })

  it('omits a backup in an archive storage class from listings, and never overwrites that backup', async () => {
    const { bucket, s3, port, keys } = await bucketAt()
    const { path, ...old } = await backupIn(testDirectory(), 'old')
    const { path: newer, ...backup } = await backupIn(testDirectory(), 'new')
    await s3.put(old, path)
    await s3.put(backup, newer)
    bucket.archived.add('shop 12/old.backup')
    const restarted = s3Location(`http://127.0.0.1:${port}/backups/shop%2012`, keys)
    expect((await restarted.list()).map(({ about }) => about.name)).toEqual(['new'])
    const { at } = bucket.objects.get('shop 12/old.backup') ?? {}
    await restarted.put(old, path)
    expect(bucket.objects.get('shop 12/old.backup')?.at).toBe(at)
    await expect(restarted.put({ ...old, bytes: 1 }, path)).rejects.toThrow(/archived backup called old/)
  })

  it('omits a backup from the list if the backup is deleted while the bucket is being listed', async () => {
    const { bucket, s3, port, keys } = await bucketAt()
    const { path, ...old } = await backupIn(testDirectory(), 'old')
    const { path: newer, ...backup } = await backupIn(testDirectory(), 'new')
    await s3.put(old, path)
    await s3.put(backup, newer)
    const get = bucket.objects.get.bind(bucket.objects)
    const reading = vi.spyOn(bucket.objects, 'get').mockImplementation((key) => {
      if (key === 'shop 12/old.backup') bucket.objects.delete(key)
      return get(key)
    })
    const restarted = s3Location(`http://127.0.0.1:${port}/backups/shop%2012`, keys)
    const namesIn = async (): Promise<string[]> => (await restarted.list()).map(({ about }) => about.name)
    const first = await namesIn()
    reading.mockRestore()
    expect(first).toEqual(['new'])
    await restarted.put(old, path)
    expect((await namesIn()).sort()).toEqual(['new', 'old'])
  })

  it('completes a download if the connection breaks twice, but fails if the connection keeps breaking', async () => {
    const { bucket, s3 } = await bucketAt()
    const { path, ...backup } = await backupIn(testDirectory())
    await s3.put(backup, path)
    bucket.downloadsToInterrupt = 2
    const back = join(testDirectory(), 'back')
    await s3.fetch('first', back)
    expect(bucket.downloadsToInterrupt).toBe(0)
    expect(readFileSync(back).equals(readFileSync(path))).toBe(true)
    bucket.downloadsToInterrupt = 20
    await expect(s3.fetch('first', back)).rejects.toThrow(/connection broke|aborted/)
  })

  it('lists its backups if the bucket is in the host name, and the prefix exists as a folder object', async () => {
    const { bucket, s3, port, keys } = await bucketAt('/shop-12', 'backups.s3.example')
    resolveToLoopback(3)
    bucket.objects.set('shop-12/', { bytes: Buffer.alloc(0), at: new Date() })
    const { path, ...backup } = await backupIn(testDirectory())
    await s3.put(backup, path)
    const recovering = s3Location(`http://backups.s3.example:${port}/shop-12`, keys)
    expect(await recovering.list()).toMatchObject([{ id: backup.id, verifiedAt: expect.any(Number) }])
    expect(recovering.name).toBe('s3://backups/shop-12')
  })

  it('does not count an upload that the bucket’s listing omits', async () => {
    const { bucket, s3 } = await bucketAt('/backups')
    bucket.unlisted.add('first.backup')
    const { path, ...backup } = await backupIn(testDirectory())
    await expect(s3.put(backup, path)).rejects.toThrow('a recovery would not find it')
    expect([...bucket.objects.keys()]).toEqual(['first.backup'])
  })

  it.each([
    ['forbidden', 'AccessDenied'],
    ['archived', 'InvalidObjectState'],
  ] as const)('does not count an upload that is %s at once, even on a retry', async (state, code) => {
    const { bucket, s3 } = await bucketAt('/backups')
    bucket[state].add('first.backup')
    const { path, ...backup } = await backupIn(testDirectory())
    await expect(s3.put(backup, path)).rejects.toThrow(code)
    expect(await s3.list()).toEqual([])
    await expect(s3.put(backup, path)).rejects.toThrow(code)
  })

  it('fails if a listing is truncated and cannot be continued', async () => {
    const { bucket, s3 } = await bucketAt()
    const { path, ...backup } = await backupIn(testDirectory())
    await s3.put(backup, path)
    Object.assign(bucket, { page: 1, lacksToken: true })
    await expect(s3.list()).rejects.toThrow('only a part of its objects')
  })

  it.each(['/backups/shop-12', '/shop-12'])(
    'accepts a URL with the path %s, and stores backups under shop-12/, if the bucket "backups" requires virtual-hosted-style requests',
    async (path) => {
      resolveToLoopback()
      const host = path === '/shop-12' ? 'backups.s3.example' : 's3.example'
      const { bucket, s3 } = await bucketAt(path, host)
      bucket.isByHost = true
      const { path: file, ...backup } = await backupIn(testDirectory())
      await s3.put(backup, file)
      expect([...bucket.objects.keys()]).toEqual(['shop-12/first.backup', 'shop-12/first.backup.verified'])
      expect(await s3.nameIn('s3://backups/shop-12/first')).toBe('first')
      expect(await s3.nameIn('s3://shop-12/first')).toBeNull()
    },
  )
})
