import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { expect, it, vi } from 'vitest'
import { EtcdRelease } from '../../../../src/host/distribution/etcd/release.ts'
import { BLOCKED_POLL_INTERVAL_MS } from '../../../../src/host/distribution/timing.ts'
import { ContentError } from '../../../../src/host/downloads/errors.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const root = useEmptyDirectory()
const state = join(root, 'state')
const archive = join(root, 'etcd.tar.gz')

function tarOf(...names: string[]): Buffer {
  for (const name of names) putFile(join(root, 'release', name), name.repeat(1_000))
  return execFileSync('tar', ['-C', join(root, 'release'), '-cf', '-', ...names])
}

const newRelease = (): EtcdRelease =>
  new EtcdRelease(
    state,
    { arch: 'amd64', url: null, sha256: 'a'.repeat(64) },
    { ensure: async () => archive },
  )

const attempt = (release: EtcdRelease): Promise<void> =>
  new Promise((resolve) => release.downloadIfMissing(resolve))

it.each([
  ['is a login page', () => '<html>'],
  ['is truncated', () => gzipSync(tarOf('etcd').subarray(0, 2_000))],
  ['has no etcd', () => gzipSync(tarOf('etcdctl'))],
])('an etcd archive that %s installs nothing, and is unpacked again after a pause', async (_, content) => {
  using now = vi.spyOn(performance, 'now').mockReturnValue(0)
  putFile(archive, content())
  const release = newRelease()
  await attempt(release)
  expect(release.problem).toMatchObject({
    code: 'datastore.not-fetched',
    message: expect.stringContaining('could not unpack'),
  })
  expect(existsSync(dirname(release.binary))).toBe(false)

  putFile(archive, gzipSync(tarOf('etcd')))
  now.mockReturnValue(BLOCKED_POLL_INTERVAL_MS + 1)
  await attempt(release)
  expect([release.problem, readdirSync(dirname(release.binary))]).toEqual([null, ['etcd']])
})

it('a deleted etcd binary is unpacked again', async () => {
  putFile(archive, gzipSync(tarOf('etcd', 'etcdctl')))
  const release = newRelease()
  await attempt(release)
  rmSync(release.binary)
  await attempt(release)
  expect(release.problem).toBeNull()
})

it('a new etcd release removes earlier and partly unpacked releases, but no data', async () => {
  for (const name of ['program-0123456789abcdef', 'program-fedcba9876543210.new', 'data'])
    putFile(join(state, name, 'etcd'), name)
  putFile(archive, gzipSync(tarOf('etcd')))
  await attempt(newRelease())
  expect(readdirSync(state)).toEqual(['data', `program-${'a'.repeat(16)}`])
  expect(readFileSync(join(state, 'data/etcd'), 'utf8')).toBe('data')
})

it('the error of an etcd download is shown while the download retries, and the download ends with the daemon', async () => {
  const problem = new ContentError('MUSTER_E_CONTENT_ORIGIN', 'HTTP status 503', 'wait')
  const cancelled = Promise.withResolvers<string>()
  const release = new EtcdRelease(
    state,
    { arch: 'amd64', url: null, sha256: 'a'.repeat(64) },
    {
      ensure(_, { signal, progress } = {}) {
        signal?.addEventListener('abort', () => cancelled.reject(signal.reason))
        progress?.({ bytes: 0, size: null, from: { origin: 0, peers: 0 }, problem })
        return cancelled.promise
      },
    },
  )
  await attempt(release)
  release.stop()
  await expect(cancelled.promise).rejects.toThrow('aborted')
  expect(release.problem).toMatchObject({ code: 'datastore.not-fetched', message: 'HTTP status 503' })
})
