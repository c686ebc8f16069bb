/** A test cluster whose fake k3s reaches its desired state immediately, unless a test delays it. */
import { NO_DATASTORE } from '../../sim/engine/defaults.ts'
import type { KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import type { KubernetesSpec, ObservedDistributionState } from '../../src/core/plan/specs.ts'
import { type Actor, formed, planIn, sendCommand, type TestWorld, type WorldOptions } from './harness.ts'

export type K3sOrder = KubernetesSpec
export const CLUSTER_ID = 'c'.repeat(64)

export const orderOf = (actor: Actor): K3sOrder => {
  const { order } = actor
  if (order?.kind !== 'k3s' && order?.kind !== 'k0s')
    throw new Error(`${actor.name} has no order of a Kubernetes`)
  return order
}

/** Returns the observed state of a driver that has fully reached its desired state. */
export function factsOf(
  world: TestWorld,
  actor: Actor,
  changes: Partial<ObservedDistributionState> = {},
): ObservedDistributionState {
  const order = orderOf(actor)
  const { plan } = planIn(actor)
  const runs = order.action !== 'stop'
  const isServer = order.role === 'server'
  const servers = new Set([...plan.datastore.members, ...(runs && isServer ? [actor.id] : [])])
  return {
    ...NO_DATASTORE,
    version: order.version ?? 'v1.30.0+k3s1',
    prepared: order.prepare.revision,
    snapshot: order.snapshot,
    running: runs,
    healthy: runs,
    voter: runs && isServer,
    ready: runs,
    revision: runs ? order.revision : null,
    dataPresent: runs && isServer,
    dataBegun: runs && isServer,
    dataEpoch: runs && isServer ? order.epoch : null,
    dataGenesis: runs && isServer ? order.genesis : null,
    clusterId: runs ? CLUSTER_ID : null,
    members:
      runs && isServer
        ? plan.members
            .filter(({ id }) => servers.has(id))
            .map(({ id, name }) => ({
              name,
              voter: true,
              healthy: world.actors.some((other) => other.id === id && other.isOn),
            }))
        : [],
    ...changes,
  }
}

/** Applies every node's latest desired state. `except` overrides the observed state. */
export function reconcile(
  world: TestWorld,
  except: (actor: Actor) => Partial<ObservedDistributionState> | null = () => ({}),
): void {
  for (const actor of world.actors) {
    if (!actor.isOn || (actor.order?.kind !== 'k3s' && actor.order?.kind !== 'k0s')) continue
    const changes = except(actor)
    if (changes !== null)
      world.dispatch(actor, { kind: 'distribution', observed: factsOf(world, actor, changes) })
  }
}

export function reconcileUntil(
  world: TestWorld,
  isTrue: () => boolean,
  except?: Parameters<typeof reconcile>[1],
): void {
  world.until(() => {
    reconcile(world, except)
    return isTrue()
  })
}

export async function running(
  options: WorldOptions,
  k3s: Partial<KubernetesSettings> = { version: 'v1.30.0+k3s1' },
): Promise<TestWorld> {
  const cluster = { distribution: 'k3s', k3s: { ...defaultKubernetesSettings(), ...k3s } } as const
  const world = await formed({ ...options, cluster: { ...cluster, ...options.cluster } })
  reconcileUntil(world, () => {
    const { plan } = planIn(world.actor(0))
    const servers = plan.members.filter(({ role }) => role === 'server')
    return (
      plan.act === null &&
      plan.datastore.members.length === servers.length &&
      world.actors.every((actor) => !actor.isOn || actor.state.distribution.ready)
    )
  })
  return world
}

export const serversOf = (world: TestWorld): Actor[] =>
  world.actors.filter(({ id }) => planIn(world.actor(0)).plan.voters.includes(id))
export const agentsOf = (world: TestWorld): Actor[] =>
  world.actors.filter((actor) => actor.isOn && !serversOf(world).includes(actor))

/** Changes the Kubernetes settings as an operator would, through a server's socket. */
export function configure(world: TestWorld, k3s: Partial<KubernetesSettings>, acceptDowntime = false): void {
  const [server] = serversOf(world).filter(({ isOn }) => isOn)
  const settings = server === undefined ? null : planIn(server).plan.settings.k3s
  if (server === undefined || settings === null) throw new Error('no server of k3s')
  sendCommand(world, server, { verb: 'config', settings: { k3s: { ...settings, ...k3s } }, acceptDowntime })
  world.pass(2_000)
}
