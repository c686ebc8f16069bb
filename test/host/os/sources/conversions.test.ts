import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { ClusterImages, Conversion } from '../../../../src/core/os/conversions.ts'
import { Conversions, FailedImageError } from '../../../../src/host/os/sources/conversions.ts'
import { testDirectory } from '../../../directories.ts'
import { NO_IMAGES, NO_PEERS } from './no-peers.ts'

const CONTAINER = { id: 'c'.repeat(64), rootDigest: 'd'.repeat(64), architecture: 'amd64' }
const FIRST = '1'.repeat(64)
const SECOND = '2'.repeat(64)
const UNRECORDED = '3'.repeat(64)
const ALL = [FIRST, SECOND, UNRECORDED]
const RECORDS = [FIRST, SECOND].map(
  (digest): Conversion => ({ container: CONTAINER.id, digest, size: 1, version: 'v2' }),
)
const failed = [{ digest: SECOND, reason: 'shop-1: it did not boot' }]

const pinnedTarget = (arch: string | null): ClusterImages['target'] => ({
  version: 'v2',
  images: [
    {
      digest: UNRECORDED,
      arch,
      size: 1,
      source: `docker://r.test/os@sha256:${CONTAINER.rootDigest}`,
      signature: null,
    },
  ],
})

async function reusedDigest(
  cluster: Partial<ClusterImages>,
  stored: readonly string[],
  isRetry = false,
): Promise<string | undefined> {
  const conversions = new Conversions(join(testDirectory(), 'conversions.json'), {
    conversions: async () => RECORDS,
    images: async () => ({ ...NO_IMAGES, ...cluster }),
    fetch: async (sha256) => (stored.includes(sha256) ? sha256 : null),
  })
  return (await conversions.find(CONTAINER, isRetry, new AbortController().signal))?.digest
}

it.each<[string, Partial<ClusterImages>, string[], string | undefined]>([
  ['the conversion whose file still exists', {}, [SECOND], SECOND],
  ['the booted conversion rather than an unused one', { booted: [SECOND] }, ALL, SECOND],
  ['the failed conversion rather than an unused one', { failed }, ALL, SECOND],
  ['a successful retry rather than the failed conversion', { failed, booted: [FIRST] }, ALL, FIRST],
  [
    'the image that 0.6.0 has rolled out from the same reference',
    { target: pinnedTarget(null) },
    ALL,
    UNRECORDED,
  ],
  ['no image of another architecture', { target: pinnedTarget('arm64') }, [UNRECORDED], undefined],
  ['a deleted conversion that every machine runs', { booted: [SECOND, SECOND] }, [], SECOND],
  ['no deleted conversion that a machine still needs', { booted: [SECOND, UNRECORDED] }, [], undefined],
])('a repeated upgrade to a container image uses %s', async (_, cluster, stored, expected) => {
  expect(await reusedDigest(cluster, stored)).toBe(expected)
})

it('a failed container image whose file was deleted gets another digest only in a retry', async () => {
  await expect(reusedDigest({ failed }, [FIRST])).rejects.toThrow(FailedImageError)
  expect(await reusedDigest({ failed }, [FIRST], true)).toBe(FIRST)
})

it('a machine keeps the record of an image that it has downloaded, after a restart and the loss of the servers', async () => {
  const path = join(testDirectory(), 'conversions.json')
  await new Conversions(path, { ...NO_PEERS, conversions: async () => RECORDS }).copyRecordsOf([SECOND])
  expect(new Conversions(path, NO_PEERS).known).toEqual([RECORDS[1]])
})
