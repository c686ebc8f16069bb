/**
 * An in-memory test cluster of real cores. Messages arrive immediately unless the test drops them, and time advances
 * only when the test says so. A machine keeps its disk while it is off.
 */
import { type Keys, randomBytes, sha256, symbolicKeyFactory } from '../../sim/engine/crypto.ts'
import { CLUSTER, NO_DATASTORE } from '../../sim/engine/defaults.ts'
import { randomFrom } from '../../sim/engine/random.ts'
import { type Core, CURRENT_CORE } from '../../sim/engine/releases.ts'
import { type Millis, millis, type NodeId, term } from '../../src/core/base/ids.ts'
import type { Claim } from '../../src/core/base/record.ts'
import type { ClusterSettings, Settings } from '../../src/core/base/settings.ts'
import type { Step } from '../../src/core/base/step.ts'
import type { Effect, Event } from '../../src/core/events.ts'
import type { SavedDowntime } from '../../src/core/membership/state.ts'
import { start } from '../../src/core/node.ts'
import type { Command } from '../../src/core/plan/commands.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { DistributionSpec, ObservedDistributionState } from '../../src/core/plan/specs.ts'
import type { Message, MessageOf } from '../../src/core/protocol.ts'
import type { Durable, FallbackBoot, NodeState } from '../../src/core/state.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { defined } from '../defined.ts'

/** The start-up input of a node with an empty disk, apart from its identity and settings. */
export const FIRST_START = {
  version: 'test',
  fingerprint: null,
  ephemeral: null,
  damaged: null,
  boot: null,
  entropy: new Uint8Array(32),
  wallMs: 0,
  durable: null,
  distribution: NO_DATASTORE,
}

export const NODE_SETTINGS = {
  pin: null,
  settleMs: 3_000,
  founders: null,
  serverPreference: 'neutral',
  allowEphemeral: false,
  cluster: CLUSTER,
} as const

export interface Actor {
  readonly name: string
  readonly keys: Keys
  readonly id: NodeId
  readonly settings: Settings
  readonly claim: Claim
  /** For a machine that is off, this is its last state. */
  state: NodeState
  /** The core implementation. Replace it only while the machine is off. */
  core: Core
  isOn: boolean
  /** The state that survives a power cut. */
  disk: Durable | null
  downtime: SavedDowntime | null
  /** All messages that the node has sent. */
  readonly outbox: { readonly to: NodeId; readonly message: Message }[]
  /** All effects except messages. */
  readonly effects: Effect[]
  /** The last desired state that was sent to the distribution driver. */
  order: DistributionSpec | null
}

export interface WorldOptions {
  readonly count: number
  readonly expect?: number
  readonly hasServingChecks?: boolean
  readonly cluster?: Partial<ClusterSettings>
  readonly settings?: (index: number) => Partial<Settings>
  readonly claim?: (index: number) => Partial<Claim>
  readonly architecture?: (index: number) => string
  readonly ephemeral?: (index: number) => string | null
  /** Reports whether the machine booted its passive slot or recovery system. It is called at every start. */
  readonly fallbackBoot?: (index: number) => FallbackBoot | null
  readonly distribution?: (index: number) => ObservedDistributionState
  /** Returns the boot ID for the n-th power-on. By default, the boot ID is unknown. */
  readonly boot?: (index: number, boots: number) => string
  readonly core?: (index: number) => Core
  /** Selects the machines that are initially off. */
  readonly off?: (index: number) => boolean
}

export interface TestWorld {
  readonly actors: readonly Actor[]
  now: Millis
  /** A message is dropped if this returns true. */
  drop: (from: Actor, to: Actor, message: Message) => boolean
  /** The apps that Kubernetes reports as lacking replicas. With `silent`, the host never responds. */
  shortApps: readonly string[] | null | 'silent'
  startingApps: readonly string[]
  rebuilding: readonly string[]
  emptyBudgets: readonly string[]
  actor(index: number): Actor
  dispatch(actor: Actor, event: Event): void
  /** Delivers a message to a node. The sender need not exist. */
  receive(actor: Actor, from: NodeId, message: Message): void
  pass(ms: number): void
  /** Advances time until the condition holds, and throws on timeout. */
  until(isTrue: () => boolean): void
  switchOff(actor: Actor): void
  switchOn(actor: Actor): void
  /** Restarts the daemon without rebooting the machine. */
  restart(actor: Actor): void
  isolate(actor: Actor): void
  rejoin(actor: Actor): void
}

export async function createWorld(options: WorldOptions): Promise<TestWorld> {
  const { count, expect = count } = options
  const keymaker = symbolicKeyFactory()
  const queue: { readonly from: Actor; readonly to: NodeId; readonly message: Message }[] = []
  const actors: Actor[] = []
  const isolated = new Set<Actor>()
  const boots = new Map<Actor, number>()
  const ephemeral = (index: number): string | null => options.ephemeral?.(index) ?? null

  const boot = (actor: Actor): void => {
    const index = actors.indexOf(actor)
    const first = actor.core.start(actor.keys.crypto, world.now, {
      id: actor.id,
      settings: actor.settings,
      claim: actor.claim,
      version: 'test',
      fingerprint: sha256(new TextEncoder().encode(`machine ${index}`)),
      ...(options.architecture && { architecture: options.architecture(index) }),
      ephemeral: ephemeral(index),
      fallbackBoot: options.fallbackBoot?.(index) ?? null,
      damaged: null,
      hasServingChecks: options.hasServingChecks === true,
      boot: options.boot?.(index, boots.get(actor) ?? 0) ?? null,
      downtime: actor.downtime,
      entropy: randomBytes(randomFrom(world.now, `entropy ${index}`), 32),
      wallMs: 1_700_000_000_000 + world.now,
      durable: actor.disk,
      distribution: options.distribution?.(index) ?? NO_DATASTORE,
    })
    actor.state = first.state
    actor.isOn = true
    applyEffects(actor, first.effects)
    for (const other of actors) if (other !== actor) connect(actor, other)
  }

  const connect = (a: Actor, b: Actor): void => {
    if (!a.isOn || !b.isOn || isolated.has(a) || isolated.has(b)) return
    world.dispatch(a, { kind: 'connected', peer: b.id })
    world.dispatch(b, { kind: 'connected', peer: a.id })
  }

  const disconnect = (actor: Actor): void => {
    for (const other of actors) {
      if (other === actor || !other.state.links.has(actor.id)) continue
      if (other.isOn) world.dispatch(other, { kind: 'disconnected', peer: actor.id })
      if (actor.isOn) world.dispatch(actor, { kind: 'disconnected', peer: other.id })
    }
  }

  const applyEffects = (actor: Actor, effects: readonly Effect[]): void => {
    for (const effect of effects) {
      switch (effect.kind) {
        case 'persist':
          actor.disk = effect.durable
          break
        case 'downtime':
          actor.downtime = effect.downtime
          break
        case 'send':
          actor.outbox.push({ to: effect.to, message: effect.message })
          queue.push({ from: actor, to: effect.to, message: effect.message })
          break
        case 'mesh': {
          const peers = effect.spec.peers.map(({ id }) => ({ id, path: 'direct' as const }))
          world.dispatch(actor, { kind: 'mesh', observed: { up: true, peers, problems: [] } })
          break
        }
        case 'ask-apps':
          if (world.shortApps !== 'silent')
            world.dispatch(actor, {
              kind: 'apps',
              at: effect.at,
              degraded:
                world.shortApps === null
                  ? { state: 'unknown', reason: 'timeout' }
                  : {
                      state: 'known',
                      value: {
                        short: world.shortApps,
                        starting: world.startingApps,
                        rebuilding: world.rebuilding,
                        emptyBudgets: world.emptyBudgets,
                      },
                    },
            })
          break
        case 'bug':
          throw effect.error
        case 'distribution':
          actor.order = effect.spec
          break
        case 'address': {
          const { address, number: done, hold } = effect.spec
          actor.effects.push(effect)
          const isSet = typeof hold === 'object'
          const facts = { address, canHold: true, isSet, done, problems: [], isLeased: true } as const
          world.dispatch(actor, { kind: 'address', observed: facts })
          break
        }
        default:
          actor.effects.push(effect)
      }
    }
  }

  let isDelivering = false
  const deliver = (): void => {
    if (isDelivering) return
    isDelivering = true
    for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
      const { from, to: id, message } = next
      const to = actors.find((actor) => actor.id === id)
      if (to === undefined || !to.isOn || isolated.has(from) || isolated.has(to)) continue
      if (!from.state.links.has(id) || world.drop(from, to, message)) continue
      if (to.core !== CURRENT_CORE && !to.core.messageSchema.safeParse(message).success) continue
      takeStep(to, { kind: 'message', from: from.id, message })
    }
    isDelivering = false
  }

  const takeStep = (actor: Actor, event: Event): void =>
    applyEffects(actor, actor.core.step(actor.keys.crypto, actor.state, world.now, event))

  const world: TestWorld = {
    actors,
    now: millis(0),
    drop: () => false,
    shortApps: [],
    startingApps: [],
    rebuilding: [],
    emptyBudgets: [],
    actor: (index) => {
      const actor = actors[index]
      if (actor === undefined) throw new RangeError(`there is no actor ${index}`)
      return actor
    },
    dispatch: (actor, event) => {
      takeStep(actor, event)
      deliver()
    },
    receive: (actor, from, message) => world.dispatch(actor, { kind: 'message', from, message }),
    pass: (ms) => {
      const end = world.now + ms
      for (let wakes = 0; ; wakes++) {
        if (wakes > 1_000_000) throw new Error('the cores are busy without end')
        const due = actors
          .filter((actor) => actor.isOn)
          .map((actor) => ({ actor, at: actor.core.nextDeadline(actor.state, world.now).at }))
          .reduce<{ actor: Actor; at: number } | null>((a, b) => (a === null || b.at < a.at ? b : a), null)
        if (due === null || due.at > end) break
        world.now = millis(Math.max(world.now, due.at))
        world.dispatch(due.actor, { kind: 'timer' })
      }
      world.now = millis(end)
    },
    until: (isTrue) => {
      for (let i = 0; !isTrue(); i++) {
        if (i > 6_000) throw new Error('waited ten minutes in vain')
        world.pass(100)
      }
    },
    switchOff: (actor) => {
      disconnect(actor)
      actor.isOn = false
    },
    switchOn: (actor) => {
      boots.set(actor, (boots.get(actor) ?? 0) + 1)
      boot(actor)
    },
    restart: boot,
    isolate: (actor) => {
      disconnect(actor)
      isolated.add(actor)
    },
    rejoin: (actor) => {
      isolated.delete(actor)
      for (const other of actors) if (other !== actor) connect(actor, other)
    },
  }

  for (let i = 0; i < count; i++) {
    const name = String.fromCharCode(97 + i)
    const keys = await keymaker(name, randomFrom(1, `keys ${i}`))
    const claim: Claim = {
      name: `host-${i}`,
      sealKey: keys.sealKey,
      wireguardKey: keys.wireguardKey,
      lanAddress: `192.168.0.${i + 1}`,
      serverPreference: 'neutral',
      cpus: 2,
      memoryMiB: 2_048,
      ...options.claim?.(i),
    }
    const settings: Settings = {
      ...NODE_SETTINGS,
      network: 'stage',
      networkId: sha256(new TextEncoder().encode('stage')),
      expect,
      cluster: { ...CLUSTER, ...options.cluster },
      ...options.settings?.(i),
    }
    // The state is a placeholder until the machine is switched on.
    const actor: Actor = {
      name,
      keys,
      id: keys.id,
      settings,
      claim,
      state: placeholderState(keys, settings, claim),
      core: options.core?.(i) ?? CURRENT_CORE,
      isOn: false,
      disk: null,
      downtime: null,
      outbox: [],
      effects: [],
      order: null,
    }
    actors.push(actor)
  }
  for (const [i, actor] of actors.entries()) if (options.off?.(i) !== true) boot(actor)
  return world
}

function placeholderState(keys: Keys, settings: Settings, claim: Claim): NodeState {
  return start(keys.crypto, millis(0), { ...FIRST_START, id: keys.id, settings, claim }).state
}

/** Returns a cluster in which every running node has the genesis and follows the same leader. */
export async function formed(options: WorldOptions): Promise<TestWorld> {
  const world = await createWorld(options)
  world.until(() => isFormed(world))
  return world
}

export const isFormed = ({ actors }: TestWorld): boolean =>
  actors
    .filter((actor) => actor.isOn)
    .every(({ state }) => state.durable.certified !== null && state.replication.leader !== null)

export const leaderOf = ({ actors }: TestWorld): Actor =>
  defined(actors.find((actor) => actor.isOn && actor.state.replication.leadership !== null))

/** Returns the voters other than the leader. */
export const followersOf = (world: TestWorld): Actor[] => {
  const voters = leaderOf(world).state.durable.certified?.plan.voters ?? []
  const leader = leaderOf(world)
  return world.actors.filter((actor) => actor.isOn && actor !== leader && voters.includes(actor.id))
}

export const planIn = (actor: Actor) => {
  const certified = actor.state.durable.certified
  if (certified === null) throw new Error(`${actor.name} has no plan`)
  return certified
}

/** Modifies the node's latest plan directly, bypassing consensus. */
export function patchPlan(actor: Actor, changes: Partial<Plan>): void {
  const certified = planIn(actor)
  const plan = { ...certified.plan, ...changes }
  actor.state.durable = { ...actor.state.durable, certified: { ...certified, plan } }
}

export const genesisIn = (actor: Actor) => {
  const { genesis } = actor.state.durable
  if (genesis === null || actor.state.genesisId === null) throw new Error(`${actor.name} has no genesis`)
  return { ...genesis, id: actor.state.genesisId }
}

export const sent = <K extends Message['kind']>(actor: Actor, kind: K): MessageOf<K>[] =>
  actor.outbox
    .map(({ message }) => message)
    .filter((message): message is MessageOf<K> => message.kind === kind)

export const logged = (actor: Actor, event: string): Extract<Effect, { kind: 'log' }>[] =>
  actor.effects.filter((effect) => effect.kind === 'log').filter((effect) => effect.event === event)

export const statusIn = (world: TestWorld, actor: Actor): StatusDocument =>
  actor.core.statusOf(actor.state, world.now)

export type Answer = Extract<Effect, { kind: 'answer' }>
type CommandOptions = Partial<Extract<Event, { kind: 'command' }>>

/** Sends a command to a node's local socket. The returned function gets the answer, once there is one. */
export function sendCommand(
  world: TestWorld,
  at: Actor,
  command: Command,
  options: CommandOptions = {},
): () => Answer | undefined {
  const { request = `${world.now} ${at.effects.length} ${at.outbox.length}` } = options
  world.dispatch(at, {
    kind: 'command',
    request,
    command,
    who: 'root',
    why: null,
    operator: null,
    ...options,
  })
  return () =>
    at.effects.find((effect): effect is Answer => effect.kind === 'answer' && effect.request === request)
}

/** Sends a command, and advances time until it is answered. */
export function runCommand(world: TestWorld, at: Actor, command: Command, options?: CommandOptions): Answer {
  const answer = sendCommand(world, at, command, options)
  world.until(() => answer() !== undefined)
  return defined(answer())
}

export const stepOf = ({ now }: TestWorld, { keys: { crypto }, state }: Actor): Step => ({
  now,
  crypto,
  state,
  effects: [],
  dirty: false,
})

/** Builds a reply that refuses a vote and reports this term. */
export const pollAnswer = (to: Actor, inTerm: number): MessageOf<'poll.answer'> => ({
  kind: 'poll.answer',
  pre: false,
  era: planIn(to).plan.era,
  term: term(inTerm),
  granted: false,
  signature: null,
})
