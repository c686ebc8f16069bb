/** k0s clusters with complete daemons, and their common checks. */
import { join } from 'node:path'
import { expect } from 'vitest'
import { installK0s } from '../../lab/k0s/install.ts'
import { ADMINS, callAs } from '../../lab/kubernetes/administrator.ts'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { isReady, type LabView } from '../../lab/machines/view.ts'
import { defined } from '../defined.ts'
import { type Cluster, type ClusterOptions, createCluster, untilView } from '../e2e/cluster.ts'
import { expectVoters, TIMEOUT_MS } from '../k3s/machines.ts'
import { K0sMachine, VERSION } from './machines.ts'
import { agentArguments, testedK0s } from './tested-program.ts'

/** The k0s binary for machines that do not download it. */
const PROGRAM = testedK0s.binary ?? `${SHARED_PATH}/k0s`
export const CONFIG_MAPS_PATH = '/api/v1/namespaces/default/configmaps'

export interface K0sCluster {
  readonly cluster: Cluster
  /** The cluster's machines, without the image server. */
  readonly hosts: readonly LabHost[]
  /** The keys under `distribution:` that all machines share. */
  readonly settings: Readonly<Record<string, unknown>>
  readonly origin: OriginServer | null
}

/** Creates running machines with k0s installed, but does not start their daemons. */
export async function createK0sCluster({ settings: more, ...options }: ClusterOptions): Promise<K0sCluster> {
  const { args } = testedK0s.settings
  const own = { bin: PROGRAM, ...(args.length > 0 ? { args, agent: { args: agentArguments } } : {}), ...more }
  const common = { distribution: 'k0s', ownDirectories: ['/etc', '/var/lib', '/var/log'] } as const
  const cluster = await createCluster({ ...common, ...options, settings: own })
  const hosts = [...cluster.lab.hosts]
  if (testedK0s.binary === null)
    await installK0s(join(cluster.lab.directory, 'shared/k0s'), { version: VERSION })
  if (testedK0s.images === null) return { cluster, hosts, settings: own, origin: null }
  const name = 'k0s-images.tar'
  const origin = await OriginServer.start(cluster.lab)
  const settings = { ...own, images: [{ name, ...(await origin.publish(testedK0s.images, name)) }] }
  cluster.upWith('muster', { settings })
  return { cluster, hosts, settings, origin }
}

/** Waits until all machines are ready and etcd has `count` voters, and returns the controllers. */
export async function expectControllers(
  { cluster, hosts }: Pick<K0sCluster, 'cluster' | 'hosts'>,
  count: number,
  predicate: (view: LabView) => boolean = () => true,
): Promise<readonly LabHost[]> {
  const view = await untilView(
    hosts,
    `all ready, ${count} of them controllers`,
    (seen) =>
      isReady(seen, hosts.length) &&
      [...seen.values()].filter(({ self }) => self.role === 'server').length === count &&
      predicate(seen),
    TIMEOUT_MS,
  )
  const controllers = hosts.filter((host) => view.get(host.index)?.self.role === 'server')
  const names = controllers.map((host) => view.get(host.index)?.self.name ?? '')
  for (const host of controllers) await expectVoters(new K0sMachine(cluster.lab, host), names)
  return controllers
}

export const runMuster = (by: LabHost | undefined, ...words: string[]): Promise<ExecResult> =>
  succeeded(defined(by).muster(words, { timeoutMs: TIMEOUT_MS }))

export async function createConfigMap(by: LabHost | undefined, name: string): Promise<void> {
  if (by === undefined) throw new Error('there is no controller')
  const { status, text } = await callAs(by, ADMINS.k0s, 'POST', CONFIG_MAPS_PATH, {
    metadata: { name },
    data: { said: name },
  })
  expect(status, text).toBe(201)
}

export async function expectConfigMaps(by: readonly LabHost[], ...names: string[]): Promise<void> {
  for (const host of by) {
    for (const name of names)
      expect(await callAs(host, ADMINS.k0s, 'GET', `${CONFIG_MAPS_PATH}/${name}`)).toMatchObject({
        status: 200,
      })
  }
}
