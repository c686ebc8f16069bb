/**
 * Simulates an OS with A/B slots. A machine that loses power in a trial boot falls back, and retries each image once.
 *
 * An image's name determines its behaviour. `panics` crashes before the daemon starts, `sick` fails the user's health
 * checks, `missing` cannot be downloaded, and `podless` fails only the serving checks. Five images break the network:
 * `alone` blocks both directions, `deaf` incoming traffic, and `mute` outgoing traffic. `router` isolates all agents
 * and a minority of the servers, and `shut` blocks everything except the mesh.
 */
import type { ObservedOsState, OsSpec } from '../../src/core/plan/os.ts'
import { majorityOf } from '../../src/core/plan/quorum.ts'
import type { ServingSpec } from '../../src/core/serving/types.ts'
import { recordedImageOf } from '../../src/host/os/rollout-step/observed-state.ts'
import { REBOOT_MS } from '../engine/defaults.ts'
import { randomFrom } from '../engine/random.ts'
import { CURRENT_CORE } from '../engine/releases.ts'
import { isOnlyVoter } from '../engine/voters.ts'
import type { World } from '../engine/world.ts'
import { createDrain } from './drain.ts'
import type { Machine, OsPart } from './machine.ts'

const POLL_INTERVAL_MS = 500
const STAGE_MS = [500, 2_000, 10_000] as const
const CHECK_MS = [500, 3_000, 15_000] as const
const DRAIN_MS = [200, 3_000] as const
/** Drain times for rollouts with a maintenance window, so that the window often closes mid-drain. */
const SLOW_DRAIN_MS = [3_000, 30_000] as const
/** The length of a simulated day. It leaves enough time outside the maintenance window to decline a rollout step. */
const DAY_MS = 150_000
const WINDOW_MS = 60_000

/** The time within which a connected member has certainly sent a message. */
const CONNECTED_MS = 15_000

const FIRST_IMAGE = 'good-0'

export const ISOLATING_IMAGES = ['alone', 'deaf', 'mute', 'router', 'shut'] as const
const BAD = ['panics', 'sick', 'missing', 'podless', ...ISOLATING_IMAGES] as const

const isOf = (digest: string, kind: (typeof BAD)[number]): boolean => digest.startsWith(kind)

interface Disk {
  /** The image that boots if no trial boot is armed. */
  readonly good: string
  /** The previously confirmed image, which is still in the other slot. */
  readonly former: string | null
  readonly staged: { readonly number: number; readonly digest: string } | null
  readonly armed: { readonly attempt: number; readonly digest: string; readonly isTried: boolean } | null
  readonly fallback: ObservedOsState['fallback']
  /** The last image whose trial boot was retried. */
  readonly again: { readonly digest: string; readonly attempt: number } | null
  /** The attempt of the last reboot, so that each attempt reboots only once. */
  readonly rebooted: number
}

export function createOsPart(world: World, machine: Machine): OsPart | null {
  if (!world.hasSlots) return null
  const random = randomFrom(world.seed, `os ${machine.index}`)
  const { counters, oracles } = world
  const drain = createDrain(world, machine)
  let disk = blank()
  let booted = FIRST_IMAGE
  let bootedAt = 0
  let isPowered = false
  let order: OsSpec | null = null
  let doing: { readonly key: string; readonly at: number } | null = null
  let isPolling = false
  let lastReport = ''
  /** The attempt for which the machine has been drained before a rollback. */
  let leaving: number | null = null
  let heal: (() => void) | null = null
  /** The machines that the running image separates from the others. */
  let isolated: readonly number[] = []
  /** The members that were connected when the machine last lost power. */
  let reached: readonly Machine[] = []
  let awakeMs = 0
  let lateMs = 0
  let serving: ServingSpec | null = null
  /** The change for which the baseline of the serving checks is stored on disk. */
  let baseline: string | null = null
  const windowOffsetMs = randomFrom(world.seed, `dusk ${machine.index}`).below(DAY_MS)
  const kept = new Set<string>([FIRST_IMAGE])
  const confirmedAlone = new Set<string>()
  const isFirstNamed = randomFrom(world.seed, 'first image').perMille(500)

  function blank(): Disk {
    return {
      good: FIRST_IMAGE,
      former: null,
      staged: null,
      armed: null,
      fallback: null,
      again: null,
      rebooted: 0,
    }
  }

  const isReversible = (): boolean => disk.armed === null && (disk.good !== booted || disk.former !== null)

  /** Returns the time since the maintenance window closed, by the machine's own clock. */
  const sinceWindowClosed = (): number =>
    order?.window == null ? 0 : Math.max(0, ((world.now + windowOffsetMs) % DAY_MS) - WINDOW_MS)

  const trial = (): number | null => (disk.armed?.isTried === true ? disk.armed.attempt : null)

  /** Simulates the boot loader, which boots a trial image once, and the confirmed image after that. */
  const bootMachine = (): void => {
    boot()
    const kind = ISOLATING_IMAGES.find((cuts) => isOf(booted, cuts))
    if (kind === undefined) return
    counters.add('machines isolated by their image')
    const side = kind === 'router' ? siteOf(machine) : [machine.index]
    // The last index belongs to the Byzantine node.
    const others = [...world.machines.keys(), world.machines.length].filter((i) => !side.includes(i))
    const [from, to] = kind === 'deaf' ? [others, side] : [side, others]
    heal = world.network.cut(from, to, kind === 'deaf' || kind === 'mute', kind === 'shut')
    isolated = side.length < world.machines.length ? side : []
    if (isolated.length > 0 && isOnlyServer()) counters.add('only servers isolated by their image')
  }

  const isOnlyServer = (): boolean =>
    isOnlyVoter(machine.keys.id, machine.disk.durable?.certified?.plan.voters)

  const isMember = ({ keys }: Machine): boolean =>
    machine.disk.durable?.certified?.plan.members.some(({ id }) => id === keys.id) ?? false

  const connectedMembers = (): Machine[] => {
    const isAwake = ({ state, paused, awakeSince }: Machine): boolean =>
      state !== null && !paused && world.now - awakeSince > CONNECTED_MS
    if (awakeMs <= CONNECTED_MS) return []
    const peers = world.network.peersOf(machine.index, CONNECTED_MS)
    return world.machines.filter(
      (other) =>
        peers.includes(other.index) &&
        world.network.connects(machine.index, other.index, CONNECTED_MS) &&
        isAwake(other) &&
        isMember(other),
    )
  }

  /** An only server may keep an image that cuts it off only if it reached no member before. Earlier releases always do. */
  const confirmAlone = (): void => {
    confirmedAlone.add(booted)
    const lost = reached.find(isMember)
    if (isolated.length > 0 && lost !== undefined && machine.core === CURRENT_CORE)
      oracles.violate(17, `${machine.name} keeps ${booted}, which cuts it off from ${lost.name}`)
  }

  /** Returns all agents, and as many servers as possible while the other servers keep a majority. */
  const siteOf = ({ index, keys }: Machine): number[] => {
    const voters = world.oracles.plans.newest()?.plan.voters ?? []
    const few = voters.filter((id) => id !== keys.id).slice(0, Math.max(0, majorityOf(voters.length) - 2))
    const isNear = (other: Machine): boolean => !voters.includes(other.keys.id) || few.includes(other.keys.id)
    return world.machines
      .filter((other) => other.index === index || isNear(other))
      .map((other) => other.index)
  }

  const boot = (): void => {
    isPowered = true
    bootedAt = world.now
    leaving = null
    const { armed } = disk
    booted = disk.good
    if (armed === null) return
    if (!armed.isTried) oracles.trialBooted(machine, armed.attempt, awakeMs)
    if (!armed.isTried && !isOf(armed.digest, 'panics')) {
      disk = { ...disk, armed: { ...armed, isTried: true } }
      booted = armed.digest
      world.trace?.machine(machine, `boots ${booted} on trial`)
      return
    }
    const { attempt, digest } = armed
    if (armed.isTried && disk.again?.digest !== digest) {
      counters.add('systems with a second try')
      disk = { ...disk, armed: null, staged: null, fallback: null, again: { digest, attempt }, rebooted: 0 }
      world.trace?.machine(machine, `boots ${booted}, and tries ${digest} once more`)
      return
    }
    counters.add('systems fallen back')
    disk = { ...disk, armed: null, fallback: { attempt: armed.attempt, reason: `${armed.digest} died` } }
    world.trace?.machine(machine, `falls back to ${booted}`)
  }

  const armed = (): number | null => (disk.armed?.isTried === false ? disk.armed.attempt : null)

  const stagedImage = (): Disk['staged'] => recordedImageOf(order?.target ?? null, disk.staged)

  const facts = (): ObservedOsState => {
    const number = stagedImage()?.number ?? null
    const wanted = order?.target?.images[0]?.digest ?? ''
    const digest = booted === FIRST_IMAGE && !isFirstNamed ? null : booted
    return {
      engine: 'sim',
      booted: { slot: disk.good === booted ? 'active' : 'trial', digest, version: digest },
      staged: number,
      isReversible: isReversible(),
      fetched: null,
      isInWindow: order !== null && sinceWindowClosed() === 0,
      drained: armed() ?? leaving,
      armed: armed(),
      armedVersion: null,
      trial: trial(),
      isOrdered: trial() === disk.rebooted,
      isLeaving: false,
      trialForMs: trial() === null ? 0 : world.now - bootedAt,
      failedCheck: isOf(booted, 'sick') ? `${booted} is sick` : null,
      fallback: disk.fallback,
      problem:
        isOf(wanted, 'missing') && order?.step.kind === 'stage' ? `${wanted} is nowhere to be had` : null,
    }
  }

  const report = (): void => {
    if (machine.state === null) return
    const now = facts()
    const text = JSON.stringify({ ...now, trialForMs: 0 })
    if (text === lastReport) return
    lastReport = text
    machine.handle({ kind: 'os', observed: now })
  }

  const takes = (key: string, times: readonly number[]): boolean => {
    if (doing?.key !== key) doing = { key, at: world.now + random.pick(times) }
    return world.now >= doing.at
  }

  /** Disarms the trial boot, so that a power cut cannot boot an image whose rollout step has ended. */
  const disarm = (): void => {
    if (armed() === null) return
    counters.add('systems disarmed')
    world.trace?.machine(machine, `disarms ${disk.armed?.digest}`)
    disk = { ...disk, armed: null, staged: null }
  }

  const goDown = (attempt: number, stepAttempt: number | null): void => {
    disk = { ...disk, rebooted: attempt }
    counters.add('systems rebooted')
    oracles.rebooted(machine, stepAttempt)
    world.trace?.machine(machine, `reboots for attempt ${attempt}`)
    machine.crash(true)
    world.at(world.now + random.pick(REBOOT_MS), () => machine.boot())
  }

  const reconcile = (): void => {
    if (order === null || machine.state === null) return
    const { number, target, window, step } = order
    const drainMs = window === null ? DRAIN_MS : SLOW_DRAIN_MS
    const digest = target?.images[0]?.digest ?? ''
    switch (step.kind) {
      // There is nothing to do, because this model boots an unconfirmed image only once.
      case 'disown':
      case 'wait':
        doing = null
        break
      case 'rest':
        doing = null
        disarm()
        break
      case 'stage':
        disarm()
        if (target === null || stagedImage()?.number === number || isOf(digest, 'missing')) break
        if (!takes(`stage ${number}`, STAGE_MS)) break
        disk = { ...disk, staged: { number, digest }, former: null }
        break
      case 'drain': {
        const isDrained = (): boolean => drain(step.attempt) && takes(`drain ${step.attempt}`, drainMs)
        if (target === null) {
          if (leaving === step.attempt || !isReversible() || !isDrained()) break
          leaving = step.attempt
          disk = { ...disk, good: disk.former ?? disk.good, former: null }
          break
        }
        const image = stagedImage()
        if (disk.armed?.attempt === step.attempt || image === null) break
        if (!isDrained()) break
        disk = {
          ...disk,
          armed: { attempt: step.attempt, digest: image.digest, isTried: false },
        }
        break
      }
      case 'reboot':
        if (disk.rebooted === step.attempt || (disk.armed?.attempt ?? leaving) !== step.attempt) break
        if (target === null) counters.add('rollbacks to the previous image')
        lateMs = sinceWindowClosed()
        goDown(step.attempt, step.attempt)
        return
      case 'confirm':
        if (trial() !== step.attempt) break
        disk = { ...disk, armed: null, good: booted, former: disk.good, fallback: null }
        kept.add(booted)
        if (isOnlyServer()) confirmAlone()
        if (isOf(booted, 'podless') && machine.disk.durable?.certified?.plan.os != null)
          oracles.violate(17, `${machine.name} keeps ${booted}, on which no pod starts`)
        counters.add('systems confirmed')
        world.trace?.machine(machine, `keeps ${booted}`)
        break
      case 'rollback':
        if (trial() !== step.attempt) break
        counters.add('systems taken back')
        disk = { ...disk, armed: null, fallback: { attempt: step.attempt, reason: step.reason } }
        // A fallback ignores the maintenance window.
        lateMs = 0
        goDown(step.attempt, null)
        return
    }
    report()
  }

  const pollAgain = (): void => {
    if (isPolling) return
    isPolling = true
    world.at(world.now + POLL_INTERVAL_MS, () => {
      isPolling = false
      if (order === null || machine.state === null) return
      reconcile()
      pollAgain()
    })
  }

  return {
    started: () => {
      if (!isPowered) bootMachine()
      lastReport = ''
      report()
    },
    stopped: (power) => {
      if (power) {
        isPowered = false
        awakeMs = machine.paused ? 0 : world.now - machine.awakeSince
        reached = connectedMembers()
        heal?.()
        heal = null
        isolated = []
      }
      order = null
      serving = null
      doing = null
    },
    wiped: () => {
      disk = blank()
      booted = FIRST_IMAGE
      isPowered = false
    },
    order: (given) => {
      order = given
      reconcile()
      pollAgain()
    },
    orderServing: (given) => {
      serving = given
      if (given === null) return
      world.at(world.now + random.pick(CHECK_MS), () => {
        if (serving !== given || machine.state === null) return
        if (given.phase === 'before') {
          baseline = given.change
          machine.handle({ kind: 'serving.baseline', change: baseline })
          return
        }
        // A missing baseline hides the failure here, so that a reboot without one violates rule 17.
        const fails = trial() !== null && isOf(booted, 'podless') && baseline === given.change
        if (fails) counters.add('failed serving checks')
        const result = { failure: fails ? 'no pod starts' : null, isOverdue: false, skipped: null }
        machine.handle({ kind: 'serving.result', spec: given, result })
      })
    },
    get booted() {
      return booted
    },
    kept,
    get lateMs() {
      return lateMs
    },
    get isOnTrial() {
      return trial() !== null
    },
    get again() {
      return disk.armed === null && disk.fallback === null ? (disk.again?.attempt ?? null) : null
    },
    get isUnhealthy() {
      return isOf(booted, 'sick') || isOf(booted, 'podless')
    },
    get isCutOff() {
      return isolated.length > 0
    },
    get stranded() {
      return trial() === null && confirmedAlone.has(booted) ? isolated : []
    },
    errorOf: ({ target, isBack }) => {
      const digests = target.images.map(({ digest }) => digest)
      // A trial image can always be rolled back with a reboot.
      const isStuck = disk.armed === null && !isReversible()
      if (isBack) return digests.includes(booted) && isStuck ? 'there is nothing to go back to' : null
      const isBad = digests.some((digest) => BAD.some((kind) => isOf(digest, kind)))
      return isBad ? 'the image does not work' : null
    },
  }
}
