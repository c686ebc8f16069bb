/** k3s clusters with complete daemons and the real mesh, and their common checks. */
import { join } from 'node:path'
import { expect } from 'vitest'
import { installK3s } from '../../lab/k3s/install.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { isReady } from '../../lab/machines/view.ts'
import { HISTORY_MAX } from '../../src/core/plan/plan.ts'
import {
  type Cluster,
  type ClusterOptions,
  createCluster,
  historyOf,
  logged,
  untilSeen,
  untilView,
} from '../e2e/cluster.ts'
import { expectVoters, FIRST_VERSION, K3S_LAB, K3sMachine, TIMEOUT_MS } from './machines.ts'
import { testedK3s } from './tested-program.ts'

/** The path of the fake k3s, for machines that do not download k3s. */
export const PROGRAM = '/run/lab/shared/k3s'

/** Returns the `distribution:` settings for the tested k3s, merged with `more`. */
export function settings(more: Readonly<Record<string, unknown>> = {}): Readonly<Record<string, unknown>> {
  const { args: given, ...without } = testedK3s.settings
  const { args = [], ...rest } = more as { args?: readonly string[] }
  const all = [...given, ...args]
  return { bin: testedK3s.binary ?? PROGRAM, ...without, ...rest, ...(all.length > 0 ? { args: all } : {}) }
}

/** Creates running machines that have k3s, but does not start their daemons. */
export async function createK3sCluster(options: ClusterOptions): Promise<Cluster> {
  const cluster = await createCluster({
    distribution: 'k3s',
    ...K3S_LAB,
    ...options,
    settings: settings(options.settings),
  })
  if (testedK3s.binary === null)
    await installK3s(join(cluster.lab.directory, 'shared/k3s'), { version: FIRST_VERSION })
  return cluster
}

export const machineOf = (cluster: Cluster, host: LabHost): K3sMachine =>
  new K3sMachine(cluster.lab, host, testedK3s.binary ?? PROGRAM)

/** Waits until all these machines are ready, and returns the servers. */
export async function serversOf(cluster: Cluster, hosts: readonly LabHost[]): Promise<K3sMachine[]> {
  const view = await untilView(hosts, 'all ready', (seen) => isReady(seen, hosts.length), TIMEOUT_MS)
  const found = hosts.filter((host) => view.get(host.index)?.self.role === 'server')
  return found.map((host) => machineOf(cluster, host))
}

/** The history indexes at which each cluster initialised its datastore, by cluster ID. */
const initialisations = new Map<string | null, Set<number>>()

/** Also counts what earlier calls found, because a plan's history keeps only the latest changes. */
async function expectInitialisedOnce(host: LabHost, clusterId: string | null): Promise<void> {
  const indexes = initialisations.get(clusterId) ?? new Set()
  initialisations.set(clusterId, indexes)
  const history = await historyOf(host)
  const entries = history.filter(({ cause }) => cause === 'initialised')
  // The API lists the genesis before the plan's entries.
  const isComplete = history.length <= HISTORY_MAX
  if (isComplete) expect(entries, host.name).toHaveLength(1)
  for (const { index } of entries) indexes.add(index)
  expect([...indexes], host.name).toHaveLength(1)
}

/** Expects one datastore with `count` voters, and Nodes for exactly these machines. */
export async function expectOneCluster(
  cluster: Cluster,
  hosts: readonly LabHost[],
  count: number,
): Promise<readonly K3sMachine[]> {
  const view = await untilView(
    hosts,
    `all ready, ${count} of them servers`,
    (seen) =>
      isReady(seen, hosts.length) &&
      [...seen.values()].filter(({ self }) => self.role === 'server').length === count,
    TIMEOUT_MS,
  )
  const all = await serversOf(cluster, hosts)
  const nameOf = ({ index }: LabHost): string => view.get(index)?.self.name ?? ''
  const names = all.map(({ host }) => nameOf(host)).sort()
  for (const server of all) await expectVoters(server, names)
  expect(new Set(await Promise.all(all.map((server) => server.token()))).size).toBe(1)
  for (const host of hosts) await expectInitialisedOnce(host, view.get(host.index)?.cluster.id ?? null)
  if (testedK3s.has.includes('node')) {
    await untilSeen(hosts, 'every node ready, and no other there', async () => {
      const nodes = (await all[0]?.nodes()) ?? []
      const wanted = hosts.map(nameOf).sort().join()
      return (
        nodes.every(({ conditions }) => conditions.Ready === 'True') &&
        nodes
          .map(({ name }) => name)
          .sort()
          .join() === wanted
      )
    })
  }
  return all
}

/** Checks in the logs that each server stopped after `since`, and only once the previous one was healthy. */
export function expectRollingStop(hosts: readonly LabHost[], since: string): void {
  const times = hosts.flatMap((host) => {
    const endings = logged(host, 'datastore.ending').filter(({ at }) => at > since)
    expect(endings.length, host.name).toBeGreaterThan(0)
    const healthy = logged(host, 'datastore.healthy').map(({ at }) => at)
    return endings.map(({ at }) => ({ from: at, to: healthy.find((later) => later > at) ?? 'never' }))
  })
  // All machines share one clock, and ISO timestamps sort as strings.
  const inOrder = times.toSorted((a, b) => (a.from < b.from ? -1 : 1))
  for (const [i, { from }] of inOrder.entries()) expect(from > (inOrder[i - 1]?.to ?? '')).toBe(true)
}
