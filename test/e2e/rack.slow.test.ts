/** Switches on more machines than the token expects, with the default `settle` (rule 30 of docs/protocol.md). */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import type { Lab } from '../../lab/machines/lab.ts'
import { TEST_LONG } from '../options.ts'
import { createCluster, logged, startAll, untilSeen } from './cluster.ts'

const ROUNDS = Array.from({ length: TEST_LONG ? 30 : 1 }, (_, i) => i + 1)
const LINK_LATE_MS = 5_000

async function createRack(hosts: number): Promise<Lab> {
  const { lab } = await createCluster({ name: 'rack', hosts, expect: 3, more: { settle: undefined } })
  onTestFinished(() => lab.destroy())
  return lab
}

const genesesOf = (host: LabHost): unknown[] =>
  [...logged(host, 'cluster.founded'), ...logged(host, 'cluster.joined')].map(({ genesis }) => genesis)

async function expectOneCluster({ hosts }: Lab): Promise<void> {
  await untilSeen(hosts, 'every machine has a cluster', () =>
    hosts.every((host) => genesesOf(host).length > 0),
  )
  expect(new Set(hosts.flatMap(genesesOf)).size).toBe(1)
}

test.each(ROUNDS)('six machines on two switches with a late link form one cluster (round %i)', async () => {
  const lab = await createRack(6)
  const { hosts } = lab
  await lab.cut(hosts.slice(0, 3), hosts.slice(3))
  await startAll(hosts)
  // Count from the first discovery, because a daemon can take longer than the fault to load on a busy computer.
  await untilSeen(hosts, 'a machine finds a peer', () =>
    hosts.some((host) => logged(host, 'node.found').length > 0),
  )
  await sleep(LINK_LATE_MS)
  await lab.heal()
  await expectOneCluster(lab)
})

test.each(ROUNDS)('nine machines that start at once form one cluster (round %i)', async () => {
  const lab = await createRack(9)
  await startAll(lab.hosts)
  await expectOneCluster(lab)
})
