/** Tests that a failover makes one history entry and one alert, on every member and under any leader. */
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { buildClusterEvents, type DeliveredEvents } from '../../../src/core/status/cluster-events.ts'
import { withFeatureEntries } from '../../../src/core/status/feature-history.ts'
import type { HistoryEntry } from '../../../src/core/status/status.ts'
import type { Pairing } from '../../../src/features/volumes/core/pairing.ts'
import { FailoverLog } from '../../../src/features/volumes/standby/failover-log.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { testDirectory } from '../../directories.ts'
import { historyOfThree, readyStatus } from '../../host/api/fixtures.ts'
import { annotated, PAIRING } from './pairing-fixtures.ts'

const LOST_WRITES = {
  from: Date.UTC(2026, 11, 20, 9, 32, 1, 900),
  to: Date.UTC(2026, 11, 20, 9, 32, 33, 100),
}
const FAILOVER: Pairing = {
  ...PAIRING,
  volumes: [...PAIRING.volumes, { claim: 'shop/wal', path: '/storage/wal' }],
  move: 'failover',
  lostWrites: LOST_WRITES,
}
const FAILED_OVER = { pairings: [FAILOVER], volumes: [annotated('b')] }
const TEXT =
  'shop/till, shop/wal failed over to b; the writes from 2026-12-20 09:32:01 to 09:32:34 UTC may be only on d'

/** Starts the logs of the servers a, b and c, and of the agent d. */
function startCluster() {
  const directory = testDirectory()
  const cluster = { leader: 'a', term: 1, planIndex: 2 }
  const unreachable = new Set<string>()
  const logs = new Map<string, FailoverLog>()

  function start(id: string, stateDirectory = join(directory, id)): void {
    logs.get(id)?.stop()
    const log = new FailoverLog({
      directory: stateDirectory,
      clock: SYSTEM_CLOCK,
      status: () => ({ self: { id }, cluster }),
      members: () =>
        [...'abcd'].map((id) => ({ id, role: id === 'd' ? 'agent' : 'server', alive: !unreachable.has(id) })),
      send: async (to: string, _: unknown, request: never, signal: AbortSignal) =>
        await logs.get(to)?.peerCall.run(request, signal, id as never),
    } as never)
    logs.set(id, log)
    onTestFinished(() => log.stop())
  }
  for (const id of 'abcd') start(id)

  const logOf = (id: string): FailoverLog => logs.get(id) ?? expect.fail()
  const texts = (id: string): string[] =>
    logOf(id)
      .historyEntries()
      .map(({ text }) => text)
  return { cluster, unreachable, start, logOf, texts }
}

it('a failover of two claims makes one entry on each member, also if the next leader records it again', async () => {
  const { cluster, logOf, texts } = startCluster()
  await logOf('a').record(FAILED_OVER)
  await logOf('a').record(FAILED_OVER)
  Object.assign(cluster, { leader: 'c', term: 2, planIndex: 3 })
  await logOf('c').record(FAILED_OVER)
  expect([...'abcd'].map(texts)).toEqual([[TEXT], [TEXT], [TEXT], [TEXT]])
})

it('a handover, and a failover that has not moved a volume, make no entry', async () => {
  const { logOf, texts } = startCluster()
  await logOf('a').record({ ...FAILED_OVER, pairings: [{ ...FAILOVER, move: 'handover' }] })
  await logOf('a').record({ ...FAILED_OVER, volumes: [annotated('d')] })
  expect(texts('a')).toEqual([])
})

it('the entry says so if the span of the lost writes is unknown', async () => {
  const { logOf, texts } = startCluster()
  await logOf('a').record({ ...FAILED_OVER, pairings: [{ ...PAIRING, move: 'failover' }] })
  expect(texts('a')).toEqual([
    'shop/till failed over to b; the last writes may be only on d, and muster cannot tell since when',
  ])
})

it('the entry says that no write was lost if the primary had shut down cleanly', async () => {
  const { logOf, texts } = startCluster()
  await logOf('a').record({ ...FAILED_OVER, pairings: [{ ...FAILOVER, lostWrites: { from: 5, to: 5 } }] })
  expect(texts('a')).toEqual([expect.stringMatching(/; d had shut down cleanly, and no write was lost$/)])
})

it('a leader that has missed a failover learns of it from a server, and tells a machine that returns', async () => {
  const { cluster, unreachable, start, logOf, texts } = startCluster()
  unreachable.add('c').add('d')
  await logOf('a').record(FAILED_OVER)
  expect([texts('c'), texts('d')]).toEqual([[], []])

  Object.assign(cluster, { leader: 'c', term: 2 })
  unreachable.clear()
  unreachable.add('a')
  start('b')
  // A log that starts makes its first exchange at once.
  start('c')
  await expect.poll(() => [texts('c'), texts('d')]).toEqual([[TEXT], [TEXT]])
})

it('reads the list that muster 0.11.0 has stored', () => {
  const { start, texts } = startCluster()
  start('d', join(import.meta.dirname, '../../fixtures/volume-failovers'))
  expect(texts('d')).toEqual([
    'default/till failed over to node-3; the writes from 2026-12-20 09:32:01 to 09:32:34 UTC may be only on node-2',
  ])
})

/** Returns the events of a member that has processed `changes` before it learns of the failover, in two polls. */
async function eventsAfter(changes: readonly HistoryEntry[]) {
  const { logOf } = startCluster()
  await logOf('a').record(FAILED_OVER)
  const history = withFeatureEntries(changes, logOf('b').historyEntries())

  let told: DeliveredEvents = buildClusterEvents(null, readyStatus(), changes, 0).told
  const events = [1, 2].flatMap(() => {
    const update = buildClusterEvents(told, readyStatus(), history, 0)
    told = update.told
    return update.events
  })
  return { causes: history.map(({ cause }) => cause), events }
}

const change = (index: number, cause: string): HistoryEntry => ({
  ...(historyOfThree()[1] ?? expect.fail()),
  index,
  cause,
  node: readyStatus().self.id,
})

it('the entry stands between the plan’s changes, and raises one event with an ID that all members share', async () => {
  const { causes, events } = await eventsAfter([...historyOfThree(), change(3, 'lead')])
  expect(causes).toEqual(['founded', 'initialise', 'joined', 'volume-failover', 'lead'])
  expect(events).toMatchObject([
    { id: `failover:${PAIRING.id}`, event: 'volume.failover', message: TEXT, isShared: true },
  ])
})

it('a failover from before a member’s admission, or from before the oldest change, raises no event', async () => {
  expect((await eventsAfter([...historyOfThree(), change(3, 'admitted')])).events).toEqual([])
  expect(await eventsAfter([change(0, 'founded'), change(70, 'lead')])).toEqual({
    causes: ['founded', 'lead'],
    events: [],
  })
})
