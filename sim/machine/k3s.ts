/**
 * A model of k3s on top of the datastore, with restarts, tokens, node names and snapshots. k3s never starts with the
 * argument `crash`, and no download matches a checksum of all nines.
 */

import type { HostProblem } from '../../src/core/base/problem.ts'
import { parseK3sVersion } from '../../src/core/kubernetes/settings.ts'
import type { ObservedDistributionState } from '../../src/core/plan/specs.ts'
import { memoize } from '../engine/memoize.ts'
import { randomFrom } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import type { Datastore, K3sCopy, K3sDisk, K3sOrder, Machine } from './machine.ts'

interface Api {
  /** Secret that encrypts the datastore's content. A server starts only with the right one. */
  serverSecret: string
  /** The agent secret that each running server accepts, by machine index. */
  readonly agentSecrets: Map<number, string>
  readonly nodes: Map<string, { readonly password: string; machine: Machine; version: string }>
}

export interface DatastoreControl {
  isRunning(): boolean
  stop(): void
  store(): Datastore | null
}

export interface K3s {
  /** Reconciles k3s, and returns whether the datastore member, if any, may run now. */
  reconcile(order: K3sOrder, control: DatastoreControl): boolean
  facts(order: K3sOrder | null, base: ObservedDistributionState): ObservedDistributionState
  datastoreCreated(store: Datastore, order: K3sOrder): void
  datastoreContinued(store: Datastore, before: Datastore): void
  stopped(): void
  wiped(): void
  copy(): K3sCopy
  restore(copy: K3sCopy): void
  /** Makes k3s fail whenever it is started or reconfigured. */
  setBroken(isBroken: boolean): void
  setHung(isHung: boolean): void
  /** Deletes a running server's Node, which only a restart registers again. */
  deleteNode(): void
  readonly disk: Readonly<K3sDisk>
  isReady(): boolean
  isBroken(): boolean
  hasBadSettings(order: K3sOrder): boolean
}

const PREPARE_MS = [200, 800, 3_000, 15_000] as const
const SNAPSHOT_MS = [300, 2_000] as const
const RESTART_MS = [1_000, 3_000, 8_000] as const
/** The preinstalled version, which applies if the settings name none. */
const INSTALLED = 'v1.30.0+k3s1'
const BAD_CHECKSUM = '9'.repeat(64)

const apis = new WeakMap<Datastore, Api>()

const CRASHES: HostProblem = {
  code: 'k3s.keeps-failing',
  message: 'k3s ends as soon as it is started',
  hint: 'look at its log',
}
const BAD_ARTEFACT: HostProblem = {
  code: 'k3s.wrong-checksum',
  message: 'the binary has another checksum than the configuration says',
  hint: 'fix the checksum',
}
const NAME_TAKEN: HostProblem = {
  code: 'k3s.node-password',
  message: 'another machine has this node’s name',
  hint: 'remove that node first',
}
const MISMATCH: HostProblem = {
  code: 'k3s.other-settings',
  message: 'critical configuration value mismatch between servers',
  hint: 'none: muster joins with the settings of who lets it in',
}
const WRONG_TOKEN: HostProblem = {
  code: 'k3s.token-refused',
  message: 'the servers do not take this node’s token',
  hint: 'none: muster gives it a new one',
}

export function createK3s(world: World, machine: Machine): K3s {
  const random = randomFrom(world.seed, `k3s ${machine.index}`)
  let disks = 0
  let disk = blank()
  let preparing: { readonly revision: number; readonly at: number } | null = null
  let snapshotAt: number | null = null
  let outUntil = 0
  let isBroken = false
  let isHung = false
  /** Whether the agent process, or the server apart from its datastore, is running. */
  let isUp = false
  let isReady = false
  let isNodeDeleted = false
  let problem: HostProblem | null = null
  /** The agents' secret that the running server got at its start. */
  let startedWith: string | null = null
  const { counters } = world

  function blank(): K3sDisk {
    disks += 1
    const password = `${machine.index}.${disks}`
    return {
      revision: null,
      version: INSTALLED,
      snapshot: null,
      snapshots: new Set(),
      prepared: new Set(),
      compared: '',
      password,
    }
  }

  const versionOf = ({ version }: K3sOrder['settings']): string => version ?? INSTALLED
  const argsOf = ({ role, settings }: K3sOrder): readonly string[] => settings[role].args
  const comparedOf = ({ settings }: K3sOrder): string =>
    settings.server.args.filter((argument) => argument.startsWith('--disable')).join()

  const prepare = ({ revision, settings }: K3sOrder['prepare']): void => {
    if (disk.prepared.has(revision)) return
    if (isBad(settings)) {
      problem = BAD_ARTEFACT
      return
    }
    if (preparing !== null && preparing.revision !== revision && world.now < preparing.at) return
    if (preparing?.revision !== revision) preparing = { revision, at: world.now + random.pick(PREPARE_MS) }
    if (world.now < preparing.at) return
    disk.prepared = new Set([...disk.prepared, revision])
    preparing = null
  }

  const takeSnapshot = (name: string | null, { isRunning }: DatastoreControl): void => {
    if (name === null || disk.snapshot === name || !isRunning()) {
      snapshotAt = null
      return
    }
    snapshotAt ??= world.now + random.pick(SNAPSHOT_MS)
    if (world.now < snapshotAt) return
    disk.snapshot = name
    disk.snapshots = new Set([...disk.snapshots, name])
    snapshotAt = null
    counters.add('k3s snapshots')
    world.oracles.snapshotTaken(machine, name)
    world.trace?.machine(machine, `has the snapshot ${name}`)
  }

  /** Applies new settings. k3s is down during the change and for a while afterwards. */
  const change = (order: K3sOrder, control: DatastoreControl): void => {
    const wasRunning = order.role === 'server' ? control.isRunning() : isUp
    const before = { revision: disk.revision, version: disk.version }
    control.stop()
    isUp = false
    startedWith = null
    if (wasRunning) {
      outUntil = world.now + random.pick(RESTART_MS)
      counters.add('k3s restarts')
    }
    disk.revision = order.revision
    disk.version = versionOf(order.settings)
    disk.compared = comparedOf(order)
    world.trace?.machine(machine, `starts k3s ${disk.version} with revision ${order.revision}`)
    world.oracles.k3sChanged(machine, order, before, wasRunning)
  }

  const restartToRegister = (): void => {
    outUntil = world.now + random.pick(RESTART_MS)
    counters.add('restarts for a deleted Node')
    world.trace?.machine(machine, 'restarts k3s to register its Node')
    world.oracles.commandStarted(machine, machine.disk.durable?.certified?.plan.act?.attempt ?? 0)
  }

  const serversOf = (order: K3sOrder): Machine[] =>
    order.members.flatMap(({ id }) => {
      const server = world.machineOf(id)
      if (server === undefined || !server.datastore.serves(order.clusterId)) return []
      const { canExchangePackets } = world.network
      return canExchangePackets(machine.index, server.index) &&
        canExchangePackets(server.index, machine.index)
        ? [server]
        : []
    })

  /** Rotates the server token, which needs a quorum. Returns whether the datastore has the new token. */
  const renew = (order: K3sOrder, api: Api): boolean => {
    const wanted = textOf(order.secret)
    if (!order.renews || api.serverSecret === wanted) return true
    if (!machine.datastore.serves(order.clusterId)) return false
    api.serverSecret = wanted
    counters.add('k3s tokens rotated')
    return true
  }

  const register = (order: K3sOrder, store: Datastore): boolean => {
    const { nodes } = apiOf(store)
    const { name } = order.self
    const known = nodes.get(name)
    if (known !== undefined && known.password !== disk.password) {
      counters.add('k3s names refused')
      problem = NAME_TAKEN
      return false
    }
    nodes.set(name, { password: disk.password, machine, version: disk.version })
    return true
  }

  const reconcileAgent = (order: K3sOrder): void => {
    isUp = true
    const servers = serversOf(order)
    const store = servers[0]?.datastore.data?.store ?? null
    if (store === null) {
      isReady = false
      return
    }
    const { agentSecrets } = apiOf(store)
    const known = [order.agentSecret, order.otherAgentSecret].map(textOf)
    if (!servers.some(({ index }) => known.includes(agentSecrets.get(index) ?? ''))) {
      problem = WRONG_TOKEN
      isReady = false
      return
    }
    const wasReady = isReady
    isReady = register(order, store)
    if (isReady && !wasReady) counters.add('k3s agents ready')
  }

  const reconcileServer = (order: K3sOrder, control: DatastoreControl): void => {
    const store = control.store()
    const api = store === null ? undefined : apis.get(store)
    const isRunning = control.isRunning() && api !== undefined
    if (isRunning) {
      startedWith ??= textOf(order.agentSecret)
      api.agentSecrets.set(machine.index, startedWith)
    }
    isReady = store !== null && isRunning && !isNodeDeleted && register(order, store) && renew(order, api)
    if (!isReady || store === null || !machine.datastore.serves(order.clusterId)) return
    for (const name of order.gone) if (apiOf(store).nodes.delete(name)) counters.add('k3s nodes deleted')
  }

  const apiOf = (store: Datastore): Api => {
    const api = apis.get(store)
    if (api === undefined) throw new Error(`${store.id} has no API`)
    return api
  }

  return {
    get disk() {
      return disk
    },
    reconcile: (order, control) => {
      problem = null
      // Prepare the current settings before the upcoming ones.
      const { revision, settings } = order
      if (disk.revision !== revision) prepare({ revision, settings })
      prepare(order.prepare)
      const down = (): boolean => {
        control.stop()
        isNodeDeleted = false
        startedWith = null
        isUp = false
        isReady = false
        return false
      }
      if (order.action === 'stop') return down()
      takeSnapshot(order.snapshot, control)
      if (disk.revision !== order.revision) {
        if (disk.prepared.has(order.revision)) change(order, control)
        else if (disk.revision === null) return down()
      }
      if (isNodeDeleted && order.mayRestart) restartToRegister()
      if (world.now < outUntil) return down()
      if (argsOf(order).includes('crash') || (isBroken && !control.isRunning() && !isUp)) {
        problem = CRASHES
        return down()
      }
      const store = order.role === 'server' ? control.store() : null
      if (order.action === 'join' && store === null) {
        const [through] = serversOf(order)
        if (through !== undefined && through.datastore.k3s.compared !== comparedOf(order)) {
          counters.add('k3s joiners refused')
          problem = MISMATCH
          return down()
        }
      }
      const { serverSecret } = (store === null ? null : apis.get(store)) ?? { serverSecret: null }
      if (serverSecret !== null && ![order.secret, order.otherSecret].map(textOf).includes(serverSecret)) {
        problem = WRONG_TOKEN
        return down()
      }
      if (order.role === 'agent') reconcileAgent(order)
      else reconcileServer(order, control)
      return order.role === 'server'
    },
    facts: (order, base) => {
      const { revision, version, snapshot, prepared } = disk
      const wanted = order?.prepare.revision
      const nodes = order?.role === 'server' && isReady ? nodesOf(world, order) : []
      return {
        ...base,
        version,
        revision,
        snapshot,
        nodes,
        ...(isNodeDeleted && { awaitsRestart: true }),
        running: order?.role === 'agent' ? isUp : base.running,
        healthy: order?.role === 'agent' ? isReady : base.healthy,
        ready: isReady && (order?.role === 'agent' || base.healthy),
        ...(isHung && { ready: false, unready: 'api' }),
        prepared: wanted !== undefined && prepared.has(wanted) ? wanted : null,
        problems: problem === null ? base.problems : [...base.problems, problem],
      }
    },
    datastoreCreated: (store, order) => {
      apis.set(store, { serverSecret: textOf(order.secret), agentSecrets: new Map(), nodes: new Map() })
    },
    datastoreContinued: (store, before) => {
      const api = apiOf(before)
      apis.set(store, { ...api, agentSecrets: new Map(api.agentSecrets), nodes: new Map(api.nodes) })
    },
    deleteNode: () => {
      isNodeDeleted ||= isReady
    },
    stopped: () => {
      isNodeDeleted = false
      startedWith = null
      isUp = false
      isReady = false
      preparing = null
      snapshotAt = null
      outUntil = 0
    },
    wiped: () => {
      disk = blank()
    },
    copy: () => ({ ...disk }),
    restore: (copy) => {
      disk = { ...copy }
    },
    setBroken: (now) => {
      isBroken = now
    },
    setHung: (now) => {
      isHung = now
    },
    isReady: () => isReady,
    isBroken: () => isBroken,
    hasBadSettings: (order) => argsOf(order).includes('crash') || isBad(order.prepare.settings),
  }
}

const joined = memoize((bytes: Uint8Array): string => bytes.join())
const textOf = (secret: Uint8Array | null): string => (secret === null ? '' : joined(secret))

const isBad = ({ artefacts }: K3sOrder['settings']): boolean =>
  artefacts.some(({ sha256 }) => sha256 === BAD_CHECKSUM)

function nodesOf(world: World, order: K3sOrder): ObservedDistributionState['nodes'] {
  const store = world.datastores.find(({ id }) => id === order.clusterId)
  const nodes = store === undefined ? undefined : apis.get(store)?.nodes
  return [...(nodes ?? [])]
    .map(([name, { machine, version }]) => ({ name, version, ready: machine.datastore.isReady() }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

/** Oracles use the core only to parse versions. */
export function minorsBetween(from: string, to: string): number {
  const [a, b] = [parseK3sVersion(from), parseK3sVersion(to)]
  if (a === null || b === null || a.major !== b.major) return Number.NaN
  return b.minor - a.minor
}

/** Serialises the fields whose changes are reported to the core. */
export const k3sSummary = ({
  ready,
  revision,
  prepared,
  snapshot,
  version,
  nodes,
}: ObservedDistributionState): string =>
  `${ready} ${revision} ${prepared} ${snapshot} ${version} ${nodes.map((node) => `${node.name}${node.ready}${node.version}`).join()}`
