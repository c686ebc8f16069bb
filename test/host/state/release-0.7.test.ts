/** Reads the stored formats that are new in release 0.7.0. level-18.test.ts covers the plan and the backup. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { conversionSchema } from '../../../src/core/os/conversions.ts'
import { openClusterEventOutbox } from '../../../src/features/alerts/outbox.ts'
import { readHistory } from '../../../src/features/apps/history/store.ts'
import { readJsonFile } from '../../../src/host/base/files/json.ts'
import { missingDiskProblem } from '../../../src/host/observe/preflight/state-disks.ts'
import { Conversions } from '../../../src/host/os/sources/conversions.ts'
import { LayerCache } from '../../../src/host/os/sources/layer-cache.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { NO_PEERS } from '../os/sources/no-peers.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/0.7.0')
const read = (file: string): string => readFileSync(join(FIXTURE, file), 'utf8')

it('an app history of release 0.7.0 has a version’s time of readiness, and the times of a removal and a trim', async () => {
  const { apps } = await readHistory({ request: async () => read('app-history.json') })
  expect(apps).toMatchObject([
    {
      versions: [{ number: 1 }, { number: 2, outcome: 'steady', readyMs: 600_000 }],
      removalSequence: 3,
      trimSeenAt: { 'server-1': 1_798_759_400_000 },
    },
  ])
})

it('an event queue of release 0.7.0 has a requeued alert, which the same webhook gets only once', async () => {
  const directory = testDirectory()
  putFile(join(directory, 'events.json'), read('events.json'))
  const outbox = openClusterEventOutbox(directory)
  expect(outbox.entries).toMatchObject([{ number: 1, sentBy: null, isRequeued: true }])
  await outbox.markSent(1, 'here')
  await outbox.setReceiver('0a1b2c3d', ['server.lost:node-2'])
  expect(outbox.entries).toMatchObject([{ sentBy: 'here' }])
  await outbox.setReceiver('another', ['server.lost:node-2'])
  expect(outbox.entries).toMatchObject([{ sentBy: null }])
})

it('a machine knows the container images that release 0.7.0 has converted or installed', () => {
  const { known } = new Conversions(join(FIXTURE, 'conversions.json'), NO_PEERS)
  expect(known).toMatchObject([{ container: 'c'.repeat(64), digest: '1'.repeat(64), version: 'v2' }])
  const installed = readJsonFile(join(FIXTURE, 'conversion.json'), conversionSchema)
  expect(installed).toMatchObject({ container: 'b'.repeat(64), digest: '0'.repeat(64), version: 'v1' })
})

it('a machine keeps the layers that release 0.7.0 has cached', () => {
  const keep = vi.fn(async () => undefined)
  const content = { adoptLocal: vi.fn() }
  new LayerCache({ path: join(FIXTURE, 'layers.json'), keep, content, fetch: vi.fn(), log: vi.fn() })
  expect(keep).toHaveBeenCalledExactlyOnceWith(['a'.repeat(64)])
})

it.each(['/ssd', '/nvme'])(
  'a machine waits for the disk at %s, which release 0.7.0 has recorded',
  (point) => {
    const root = testDirectory()
    putFile(join(root, '.muster-state-disk'), read('muster-state-disk'))
    const problem = missingDiskProblem(
      {
        stateDirectory: `${point}/muster`,
        sources: [putFile(join(root, 'muster.yaml'), '')],
        k3s: { dataDirectory: null },
        settings: { cluster: { distribution: 'k3s' } },
      },
      root,
    )
    expect(problem?.message).toContain(`the disk at ${point} is not mounted`)
  },
)
