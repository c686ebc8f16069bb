/**
 * A simulated machine. It drives the core exactly like the real host (see the header of src/core/node.ts), but can
 * crash at any point.
 */
import { assertNever, type Millis, millis, type NodeId } from '../../src/core/base/ids.ts'
import type { Settings } from '../../src/core/base/settings.ts'
import type { Effect, Event, NodeStart } from '../../src/core/events.ts'
import type { SavedDowntime } from '../../src/core/membership/state.ts'
import type { ReachedMembers } from '../../src/core/os/state.ts'
import { type Durable, levelOfState, type NodeState } from '../../src/core/state.ts'
import { createGuardedCommandPart } from '../actors/guarded-command.ts'
import { identityAt, type Keys, randomBytes, sha256 } from '../engine/crypto.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import { coreOf } from '../engine/releases.ts'
import type { MachinePlan } from '../engine/schedule.ts'
import type { World } from '../engine/world.ts'
import { createDistances } from '../network/distances.ts'
import { addressesOf } from '../network/network.ts'
import { createAddressPart } from './address.ts'
import { createAnswers } from './answers.ts'
import { createDatastorePart } from './datastore.ts'
import { type CrashPoint, createDisk, type Trap } from './disk.ts'
import { probeKubelets } from './kubelets.ts'
import type { DatastoreCopy, Machine } from './machine.ts'
import { createMeshPart } from './parts.ts'
import { lackingApps } from './pods.ts'
import { SimulatedShutdown } from './shutdown.ts'
import { createOsPart } from './slots.ts'

const BATCH_MAX = 256

const SAVE_RETRY_MS = 1_000

export function createMachine(
  world: World,
  index: number,
  plan: MachinePlan,
  settings: Settings,
  identities: readonly Keys[],
): Machine {
  const name = index < 26 ? String.fromCharCode(97 + index) : `n${index}`
  const random: Random = randomFrom(world.seed, `machine ${index}`)
  const { counters, oracles } = world
  let core = coreOf(plan.release ?? 'present')
  /** Whether the daemon exits because its state has a newer format level (host/state/state-format.ts). */
  let isTooOld = false
  let life = 0
  let keys = identityAt(identities, 0)
  let disk = createDisk(random, plan.diskMs, world.encoded)
  let state: NodeState | null = null
  let bootedAt = 0
  /** Counts daemon starts, so that callbacks from an earlier process are ignored. */
  let run = 0
  let paused = false
  let awakeSince = 0
  let leftAt = Number.NEGATIVE_INFINITY
  let busy = false
  /** Events that an effect causes wait for the remaining effects, so that an older order never follows a newer one. */
  let isPerforming = false
  let inbox: Event[] = []
  let timerAt = Number.POSITIVE_INFINITY
  let moves = 0
  let isDead = false
  const formerIds: NodeId[] = []
  const answers = createAnswers(world, name)
  let wallJumpMs = 0
  let hasFingerprint = true
  let copy: { readonly durable: Durable | null; readonly datastore: DatastoreCopy } | null = null
  let armed: Trap | null = null
  let downtime: SavedDowntime | null = null
  let reachedMembers: ReachedMembers | null = null

  const clock = (): Millis => {
    const elapsed = world.now - bootedAt
    return millis(elapsed + Math.floor((elapsed * plan.driftPpm) / 1_000_000))
  }

  const lanAddress = (): string => `192.${168 + moves}.${index >> 7}.${(index % 128) + 1}`
  let endpoint = `${lanAddress()}:51820`

  const reportAddresses = (): void => handle(addressesOf(lanAddress(), endpoint))

  const hardware = (): Pick<NodeStart, 'fingerprint' | 'hardwareIds'> => {
    const idOf = (text: string) => sha256(new TextEncoder().encode(text))
    if (plan.board === undefined)
      return { fingerprint: hasFingerprint ? idOf(`machine ${index} ${life}`) : null }
    return {
      fingerprint: idOf(`machine ${index} boot ${run}`),
      hardwareIds: { board: idOf(plan.board), networks: [idOf(`MAC ${index}`)], disks: [] },
    }
  }

  const boot = (): void => {
    if (state !== null || isDead) return
    isTooOld = disk.durable !== null && levelOfState(disk.durable) > core.level
    if (isTooOld) {
      counters.add('starts refused for a newer format level')
      return
    }
    oracles.levels.started(machine)
    run += 1
    bootedAt = world.now
    awakeSince = world.now
    busy = false
    paused = false
    inbox = []
    timerAt = Number.POSITIVE_INFINITY
    counters.add('boots')
    world.trace?.machine(machine, disk.durable === null ? 'starts with an empty disk' : 'starts again')
    const first = core.start(keys.crypto, clock(), {
      id: keys.id,
      settings,
      claim: {
        name: plan.hostName,
        sealKey: keys.sealKey,
        wireguardKey: keys.wireguardKey,
        lanAddress: lanAddress(),
        serverPreference: plan.preference,
        cpus: plan.cpus,
        memoryMiB: plan.memoryMiB,
      },
      version: 'sim',
      ...hardware(),
      boot: guarded?.bootId() ?? null,
      downtime,
      reachedMembers,
      shutdown: shutdown.start(),
      ephemeral: null,
      damaged: null,
      hasServingChecks: world.hasServingChecks,
      entropy: randomBytes(random, 32),
      wallMs: 1_700_000_000_000 + world.now + plan.wallOffsetMs + wallJumpMs,
      durable: disk.durable,
      distribution: datastore.factsAtStart(),
    })
    state = first.state
    guarded?.started()
    world.network.joined(index)
    carryOut(first.effects)
    if (state === null) return
    reportAddresses()
    mesh.started()
    datastore.started()
    world.pods?.setPower(machine, true)
    os?.started()
    // The leader raises an older format level only if it knows that a machine has no fallback slot.
    if (os === null && world.hasEarlierReleases) handle({ kind: 'os', observed: null })
  }

  const crash = (power: boolean): void => {
    if (state === null) return
    run += 1
    answers.clear()
    distances.forget()
    leftAt = world.now
    state = null
    inbox = []
    armed = null
    counters.add('crashes')
    world.trace?.machine(machine, power ? 'loses power' : 'is killed')
    mesh.stopped(power)
    datastore.stopped(power)
    address.stopped(power)
    shutdown.stopped(power)
    if (power) world.pods?.setPower(machine, false)
    os?.stopped(power)
    guarded?.stopped(power)
    world.network.left(index, power)
  }

  const trapped = (point: CrashPoint): boolean => {
    if (armed?.point !== point || armed.skip >= 0) return false
    const { power, onCrash } = armed
    counters.add(`crashes ${point}`)
    crash(power)
    onCrash()
    return true
  }

  const drain = (): void => {
    while (state !== null && !busy && !paused && inbox.length > 0) {
      const now = clock()
      const batch = inbox.length <= BATCH_MAX ? inbox : inbox.slice(0, BATCH_MAX)
      inbox = inbox.length <= BATCH_MAX ? [] : inbox.slice(BATCH_MAX)
      let effects: Effect[] = []
      for (const [i, event] of batch.entries()) {
        const answer = stepOnce(state, now, event, i < batch.length - 1)
        effects = effects.length === 0 ? answer : [...effects, ...answer]
      }
      carryOut(effects)
    }
    if (state !== null && !busy) oracles.settled(machine)
  }

  const stepOnce = (of: NodeState, now: Millis, event: Event, isBehind = false): Effect[] => {
    const effects = core.step(keys.crypto, of, now, event, isBehind)
    world.stepped(index, event, effects.length)
    oracles.failover.stepped(machine, event, effects)
    oracles.manifests.stepped(machine, event, effects)
    world.trace?.event(machine, event)
    return effects
  }

  const carryOut = (effects: readonly Effect[]): void => {
    let newest: Durable | null = null
    for (const effect of effects) {
      if (effect.kind === 'persist') newest = effect.durable
    }
    if (newest === null) perform(effects, 0)
    else save(newest, effects)
  }

  const save = (durable: Durable, effects: readonly Effect[]): void => {
    if (armed !== null) armed.skip -= 1
    if (trapped('before-write')) return
    if (armed?.point === 'in-write' && armed.skip < 0) {
      const { id } = keys
      if (disk.tear(durable)) {
        world.trace?.disk(machine, durable)
        oracles.persisted(id, durable)
      }
      trapped('in-write')
      return
    }
    const latency = disk.latency()
    if (latency === 0 && !disk.full) {
      saved(durable, effects)
      return
    }
    busy = true
    const thisRun = run
    world.at(world.now + latency + (disk.full ? SAVE_RETRY_MS : 0), () => {
      if (run !== thisRun) return
      if (disk.full) {
        counters.add('failed writes')
        awakeSince = world.now
        save(durable, effects)
        return
      }
      busy = false
      saved(durable, effects)
      drain()
      rearm()
    })
  }

  const saved = (durable: Durable, effects: readonly Effect[]): void => {
    disk.replace(durable)
    counters.add('writes')
    world.trace?.disk(machine, durable)
    oracles.persisted(keys.id, durable)
    if (trapped('after-write')) return
    const isLast = armed?.point === 'between-effects' && armed.skip < 0
    const dieAfter = isLast ? random.below(effects.length) : -1
    perform(effects, dieAfter)
  }

  const perform = (effects: readonly Effect[], dieAfter: number): void => {
    const thisRun = run
    isPerforming = true
    for (let i = 0; i < effects.length; i++) {
      const effect = effects[i]
      if (effect === undefined || run !== thisRun) break
      performOne(effect)
      if (i === dieAfter) trapped('between-effects')
    }
    isPerforming = false
  }

  const performOne = (effect: Effect): void => {
    world.trace?.effect(machine, effect)
    switch (effect.kind) {
      case 'persist':
      case 'hardware-ids':
      case 'network-secret':
        return
      case 'downtime':
        downtime = effect.downtime
        return
      case 'reached-members':
        reachedMembers = effect.reached
        return
      case 'send':
        oracles.sent(machine, effect.to, effect.message)
        world.network.send(index, effect.to, effect.message)
        return
      case 'dial':
        // The simulator never connects two machines with the same key. test/e2e covers that on a real network.
        if (effect.peer !== keys.id) world.network.dial(index, effect.peer)
        return
      case 'mesh':
        oracles.ordered(machine, effect)
        mesh.order(effect)
        return
      case 'distribution':
        oracles.ordered(machine, effect)
        datastore.order(effect)
        return
      case 'manifests':
        oracles.manifests.ordered(machine, effect.spec)
        return
      case 'address':
        address.order(effect.spec)
        return
      case 'failover':
        oracles.failover.ordered(machine, effect.spec)
        return
      case 'probe':
        probeKubelets(world, machine, effect)
        return
      case 'ask-apps':
        world.at(world.now, () =>
          handle({ kind: 'apps', at: effect.at, degraded: lackingApps(world, machine) }),
        )
        return
      case 'serving':
        os?.orderServing(effect.spec)
        return
      case 'os':
        os?.order(effect.spec)
        return
      case 'publish':
        world.dht.publish(effect.record)
        return
      case 'lookup':
        world.dht.lookup(machine, effect.era)
        return
      case 'errand-order':
        guarded?.runner.order(effect.spec)
        return
      case 'errand':
        guarded?.watch(effect.process)
        return
      case 'answer':
        counters.add(effect.ok ? 'commands accepted' : 'commands refused')
        answers.answered(effect.request, effect.message)
        guarded?.answered(effect)
        guarded?.runner.answered(effect)
        return
      case 'surveyed':
        world.operator.surveyed(machine, effect.request, effect.survey)
        return
      case 'block-peers':
        counters.add('shunned')
        // The daemon waits about 500 ms before it redials a peer that rejected it (dialling/redial.ts).
        for (const other of world.machines)
          if (effect.peers.includes(other.keys.id)) world.network.breakLink(index, other.index, [500])
        return
      case 'bug':
        // The real daemon would report the exception and continue. The simulator must fail the run.
        throw effect.error
      case 'log':
        counters.logged(effect.event)
        oracles.logged(machine, effect.event, effect.fields)
        return
      default:
        assertNever(effect)
    }
  }

  /** Schedules the next wake-up. Only one is queued, so after a postponed deadline it fires early and reschedules. */
  const rearm = (): void => {
    if (state === null || busy || paused) return
    const now = clock()
    const due = core.nextDeadline(state, now).at
    const at = world.now + Math.max(0, Math.min(due - now, 60_000))
    if (at >= timerAt) return
    timerAt = at
    const thisRun = run
    world.at(at, () => {
      if (run !== thisRun || timerAt !== at) return
      timerAt = Number.POSITIVE_INFINITY
      if (state === null || paused || busy) return
      const { at: dueNow, why } = core.nextDeadline(state, clock())
      if (dueNow > clock()) rearm()
      else {
        world.woke(index, why)
        handle({ kind: 'timer' })
      }
    })
  }

  const handle = (event: Event): void => {
    if (state === null) return
    inbox.push(event)
    if (busy || paused || isPerforming) return
    drain()
    rearm()
  }

  const wipeMusterState = (): void => {
    life += 1
    formerIds.push(keys.id)
    keys = identityAt(identities, life)
    world.moved()
    disk = createDisk(random, plan.diskMs, world.encoded)
    copy = null
    downtime = null
    reachedMembers = null
    shutdown.wiped()
    hasFingerprint = true
    mesh.wiped()
  }

  const machine: Machine = {
    index,
    name,
    get keys() {
      return keys
    },
    get disk() {
      return disk
    },
    get state() {
      return state
    },
    get paused() {
      return paused
    },
    get isStalled() {
      return paused || busy
    },
    get leftAt() {
      return leftAt
    },
    get awakeSince() {
      return awakeSince
    },
    get mesh() {
      return mesh
    },
    get datastore() {
      return datastore
    },
    get os() {
      return os
    },
    get guardedCommand() {
      return guarded
    },
    get shutdown() {
      return shutdown
    },
    get address() {
      return address
    },
    settings,
    get core() {
      return core
    },
    install: (other) => {
      const isOn = state !== null || isTooOld
      crash(false)
      core = other
      if (isOn) boot()
    },
    id: () => (state === null ? null : keys.id),
    clock,
    boot,
    crash,
    trap: (trap) => {
      armed = trap
    },
    pause: () => {
      if (state === null || paused) return
      paused = true
      leftAt = world.now
    },
    resume: () => {
      if (!paused) return
      paused = false
      awakeSince = world.now
      drain()
      rearm()
    },
    get isDead() {
      return isDead
    },
    die: () => {
      crash(true)
      isDead = true
      world.moved()
    },
    formerIds,
    expectAnswer: (request, withinMs) => {
      const thisRun = run
      const from = world.now
      answers.expect(request, withinMs, () => run === thisRun && !paused && !busy && awakeSince <= from)
    },
    wipe: () => {
      wipeMusterState()
      datastore.wiped()
      os?.wiped()
    },
    wipeMusterState,
    get lanAddress() {
      return lanAddress()
    },
    get endpoint() {
      return endpoint
    },
    move: () => {
      moves += 1
      endpoint = `${lanAddress()}:51820`
      world.moved()
      reportAddresses()
    },
    jump: (byMs) => {
      wallJumpMs += byMs
    },
    keep: () => {
      copy = { durable: disk.durable, datastore: datastore.copy() }
    },
    restore: () => {
      if (copy === null) return false
      disk.restore(copy.durable)
      datastore.restore(copy.datastore)
      oracles.copied(keys.id, 'restored', copy.durable)
      return true
    },
    cloneFrom: (original, fingerprinted) => {
      formerIds.push(keys.id)
      keys = original.keys
      world.moved()
      hasFingerprint = fingerprinted
      disk = createDisk(random, plan.diskMs, world.encoded)
      disk.restore(original.disk.durable)
      mesh.wiped()
      datastore.wiped()
      oracles.copied(keys.id, 'cloned', disk.durable)
    },
    handle,
    connected: (peer) => distances.opened(peer),
    disconnected: (peer) => distances.closed(peer),
    receive: (from, message) => {
      if (!oracles.levels.reads(machine, message)) return
      oracles.commands.received(machine, from)
      oracles.failover.received(machine, from)
      handle({ kind: 'message', from, message })
    },
  }
  const distances = createDistances(world, index, handle)
  const mesh = createMeshPart(world, machine)
  const datastore = createDatastorePart(world, machine)
  const os = createOsPart(world, machine)
  const address = createAddressPart(world, machine)
  const shutdown = new SimulatedShutdown(world, machine)
  const guarded = createGuardedCommandPart(world, machine)
  return machine
}
