/** Tests machines with 0.9.0, the newest release that cannot run in one cluster with this one. */
import { rmSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { installRelease, LEVEL_19_RELEASE, type Released, release } from '../../lab/machines/released.ts'
import type { LabView } from '../../lab/machines/view.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { atLeast } from '../defined.ts'
import {
  cachedProgram,
  createCluster,
  genesisOf,
  keys,
  startAll,
  statusOf,
  TIMEOUT_MS,
  untilReady,
} from '../e2e/cluster.ts'

let released: Released

beforeAll(async () => {
  released = await release(LEVEL_19_RELEASE)
})
afterAll(() => {
  if (released !== undefined) rmSync(released.directory, { recursive: true })
})

const addressesIn = (view: LabView): string[] => [...view.values()].flatMap(({ self }) => self.address ?? [])
const untilProblem = (host: LabHost, code: string): Promise<unknown> =>
  host.untilStatus(
    `the status reports ${code}`,
    ({ problems }) => problems.some((problem) => problem.code === code),
    TIMEOUT_MS,
  )

it('a cluster of muster 0.9.0 keeps its ID and etcd data when all machines are updated to the current release', async ({
  onTestFinished,
}) => {
  const { lab } = await createCluster({ name: 'first', hosts: 3, distribution: 'etcd' })
  onTestFinished(() => lab.destroy())
  const [hosts, tooOld] = [lab.hosts, installRelease(lab, released)]
  const [one, ...others] = atLeast(1, hosts)
  for (const host of hosts) host.install(tooOld)
  await startAll(hosts)
  const view = await untilReady(hosts)
  const genesis = genesisOf(view)
  await keys.put(one, addressesIn(view), 'motto', 'one token')

  await one.stop()
  one.install(await cachedProgram())
  await one.startDaemon()
  await untilProblem(one, 'release.too-old')
  for (const other of others)
    await other.untilStatus('it has a leader', ({ cluster }) => cluster.leader !== null, TIMEOUT_MS)
  expect(await keys.get(one, addressesIn(view), 'motto')).toBe('one token')

  for (const host of others) await host.stop()
  for (const host of others) host.install(await cachedProgram())
  await startAll(others)
  const after = await untilReady(hosts)
  expect(genesisOf(after)).toBe(genesis)
  expect(await keys.get(one, addressesIn(after), 'motto')).toBe('one token')
})

it('a machine that discovers a cluster of an incompatible muster release does not form a second cluster', async ({
  onTestFinished,
}) => {
  // With `expect: 1`, each machine could form a cluster on its own. Keep the default time for discovery, because the
  // lab's 2 s are too short on a busy computer.
  const { lab } = await createCluster({ name: 'beside', hosts: 3, expect: 1, more: { settle: undefined } })
  onTestFinished(() => lab.destroy())
  const tooOld = installRelease(lab, released)
  const [old, next, late] = atLeast(3, lab.hosts)
  old.install(tooOld)
  late.install(tooOld)
  await old.startDaemon()
  const genesis = genesisOf(await untilReady([old]))
  const untilClusterDiscovered = (host: LabHost): Promise<unknown> =>
    host.untilStatus(
      'the machine has discovered the cluster',
      ({ cluster }) => cluster.id !== null,
      TIMEOUT_MS,
    )

  await next.startDaemon()
  await untilClusterDiscovered(next)
  await untilProblem(next, 'release.too-old')
  expect((await statusOf(next)).cluster.id).toBe(genesis)

  await old.stop()
  old.install(await cachedProgram())
  await old.startDaemon()
  expect(genesisOf(await untilReady([old, next]))).toBe(genesis)

  await late.startDaemon()
  await untilClusterDiscovered(late)
  for (const host of [old, late]) {
    const errorsIn = ({ problems }: StatusDocument) =>
      problems.filter(({ message }) => /is too old/.test(message))
    await host.untilStatus('the status has the error', (status) => errorsIn(status).length > 0, TIMEOUT_MS)
    expect(errorsIn(await statusOf(host))).toMatchObject([
      { hint: expect.stringContaining('to 0.10.0 or later') },
    ])
  }
  expect((await statusOf(late)).cluster.id).toBe(genesis)
})
