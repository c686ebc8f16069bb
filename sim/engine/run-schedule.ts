/** Runs a schedule with virtual time, machines, a network, faults and oracles, until the cluster converges. */
import { digest } from '../../src/core/base/ids.ts'
import type { ClusterSettings, Settings } from '../../src/core/base/settings.ts'
import type { Event } from '../../src/core/events.ts'
import { createByzantineNode } from '../actors/byzantine-node.ts'
import { createOperator } from '../actors/operator.ts'
import { inject } from '../faults/list.ts'
import { createMachine } from '../machine/create-machine.ts'
import type { Machine } from '../machine/machine.ts'
import { SimulatedPods } from '../machine/pods.ts'
import { createDht } from '../network/dht.ts'
import { createNetwork, LARGE_FROM } from '../network/network.ts'
import { workBlockedByAbsence } from '../oracles/absent-agents.ts'
import { runningMachines } from '../oracles/agreement.ts'
import { createOracles } from '../oracles/all.ts'
import { contentOf } from '../oracles/contents.ts'
import { expectedReady } from '../oracles/expected-ready.ts'
import { outstandingWork, statusSummary, whyNotReady } from '../oracles/liveness.ts'
import { createCounters } from './counters.ts'
import { type Keys, realKeyFactory, sha256, symbolicKeyFactory } from './crypto.ts'
import { REBOOT_MS } from './defaults.ts'
import { createQueue } from './queue.ts'
import { randomFrom } from './random.ts'
import type { OwnFile, Schedule } from './schedule.ts'
import type { Trace, World } from './world.ts'

export interface Violation {
  readonly rule: number
  readonly message: string
  readonly at: number
}

export interface Result {
  readonly violation: Violation | null
  /** The reason why this run is exempt from some rules. */
  readonly exemption: string | null
  /** All exemptions at the end of the run, including those for a single machine or task. */
  readonly exemptions: readonly string[]
  readonly steps: number
  readonly virtualMs: number
  /** A hash of all events and of the final disk contents. */
  readonly digest: string
  readonly counts: ReadonlyMap<string, number>
  /** The time at which all healthy machines were ready after the faults. */
  readonly readyAt: number | null
}

/** More steps than this at one instant indicate an infinite loop. Large clusters use the per-machine limit. */
const STEPS_PER_MOMENT = 20_000

const STEPS_PER_MOMENT_OF_EACH = 400

/** Faults after which a machine has another identity. */
const NEW_IDENTITY: ReadonlySet<string> = new Set(['wipe', 'forget'])

const CONVERGENCE_CHECK_MS = 500

/** Large clusters are checked less often, because checking a thousand machines takes a second. */
const LARGE_CHECK_MS = 1_500

const WATCH_MS = 1_000

/** All machines must stay ready for this long. */
const QUIET_MS = 3_000

/** From this cluster size on, even 0.1 % message loss means that something is always failing. */
const MANY = 20

/** In a cluster that never fully converges, each machine must have been ready within this time. */
const RECENT_MS = 30_000

export interface FinalWorld {
  readonly machines: readonly Machine[]
}

export async function runSchedule(
  schedule: Schedule,
  trace: Trace | null = null,
  atEnd: (ending: FinalWorld) => void = () => undefined,
): Promise<Result> {
  const { seed, machines: plans } = schedule
  const queue = createQueue()
  const counters = createCounters()
  const keymaker = schedule.crypto === 'real' ? realKeyFactory : symbolicKeyFactory()
  let violation: Violation | null = null
  let now = 0
  let steps = 0
  let hashA = 0x811c9dc5
  let hashB = 0x9e3779b9
  let momentSteps = 0
  let lastWoken = ''
  const excuses = new Set<string>()

  const identities: Keys[][] = []
  for (let i = 0; i < plans.length; i++) {
    const lives =
      1 + schedule.faults.filter((fault) => NEW_IDENTITY.has(fault.kind) && fault.machine === i).length
    const random = randomFrom(seed, `keys ${i}`)
    const list: Keys[] = []
    for (let life = 0; life < lives; life++) {
      list.push(await keymaker(`${String.fromCharCode(97 + i)}${life === 0 ? '' : life + 1}x`, random))
    }
    identities.push(list)
  }
  const byzantineKeys = await keymaker('liar', randomFrom(seed, 'liar keys'))
  const operatorKeys =
    schedule.operator === true ? await keymaker('person', randomFrom(seed, 'operator keys')) : null
  const byzantineIds = new Set(schedule.byzantine === null ? [] : [byzantineKeys.id])

  const violate = (rule: number, message: string): void => {
    violation ??= { rule, message, at: now }
    trace?.note(now, `VIOLATION of rule ${rule}: ${message}`)
  }
  const machines: Machine[] = []
  let byId: Map<string, Machine> | null = null
  let moves = 0
  const { lossPerMille, corruptPerMille = 0 } = schedule.network
  const world: World = {
    seed,
    get now() {
      return now
    },
    encoded: schedule.encoded,
    hasSlots: schedule.hasSlots === true,
    hasEarlierReleases:
      schedule.machines.some(({ release }) => release !== undefined) ||
      schedule.faults.some(({ kind }) => kind === 'install'),
    hasServingChecks: schedule.faults.some(
      (fault) => fault.kind === 'upgrade' && fault.image.startsWith('podless'),
    ),
    hasGuardedCommands: schedule.hasGuardedCommands === true,
    isRack: schedule.isRack === true,
    isFast:
      schedule.network.ordered &&
      schedule.network.bytesPerSecond === undefined &&
      Math.max(...schedule.network.delaysMs, ...plans.flatMap(({ diskMs }) => diskMs)) <= 200 &&
      schedule.faults.every(({ kind }) => kind !== 'slow' && kind !== 'disk-full'),
    lossy: lossPerMille > 0,
    neverQuiet: plans.length >= MANY && lossPerMille + corruptPerMille > 0,
    random: randomFrom(seed, 'world'),
    machines,
    machineOf: (id) => {
      if (byId === null) {
        byId = new Map()
        // A clone takes the place of its original once the original has died.
        for (const machine of machines) {
          const first = byId.get(machine.keys.id)
          if (first === undefined || (first.isDead && !machine.isDead)) byId.set(machine.keys.id, machine)
        }
      }
      return byId.get(id)
    },
    moved: () => {
      byId = null
      moves += 1
    },
    get moves() {
      return moves
    },
    get network() {
      return network
    },
    get pods() {
      return pods
    },
    get dht() {
      return dht
    },
    get operator() {
      return operator
    },
    meshes: { changes: 0, cutAt: 0, changedAt: plans.map(() => 0) },
    datastores: [],
    counters,
    oracles: createOracles(violate, byzantineIds, Math.min(...plans.map((plan) => plan.expect)), () => world),
    trace,
    at: (time, run) => queue.add(time, run),
    stepped: (machine, event, effects) => {
      steps += 1
      momentSteps += 1
      hashA = Math.imul(hashA ^ (now * 16 + machine), 0x01000193)
      hashB = Math.imul(hashB + ((codeOf(event) << 8) ^ effects), 0x85ebca6b) ^ (hashA >>> 15)
      if (momentSteps === Math.max(STEPS_PER_MOMENT, STEPS_PER_MOMENT_OF_EACH * plans.length))
        violate(11, `the cores are in a busy loop, last woken by '${lastWoken}'`)
    },
    woke: (machine, why) => {
      lastWoken = `${machines[machine]?.name ?? machine}: ${why}`
    },
    excuse: (reason) => excuses.add(reason),
  }
  trace?.attach(world)
  const network = createNetwork(world, schedule.network, schedule.encoded, plans.length)
  const pods = schedule.apps === undefined ? null : new SimulatedPods(world, schedule.apps)
  const dht = createDht(world)
  const operator = createOperator(world, operatorKeys)

  plans.forEach((plan, i) => {
    const machine = createMachine(world, i, plan, settingsOf(schedule, i, operatorKeys), identities[i] ?? [])
    machines.push(machine)
    network.plug(machine)
    queue.add(plan.startAt, () => machine.boot())
  })
  if (schedule.byzantine !== null)
    network.plug(createByzantineNode(world, plans.length, schedule.byzantine, byzantineKeys))
  for (const fault of schedule.faults) {
    queue.add(fault.at, () => inject(world, fault, schedule.calmAt))
    if (fault.kind === 'old-copy') queue.add(fault.copyAt, () => machines[fault.machine]?.keep())
  }

  let readyAt: number | null = null
  let readySince: number | null = null
  let livenessExemption: string | null = null
  let lastMissing: Machine | null = null
  const readyLast = new Map<Machine, number>()
  let isOver = false
  const checkConvergence = (): void => {
    excuses.clear()
    // A rollout may reboot machines after the last fault. They are not lost, so the run is neither over nor exempt.
    const rebooting = machines.filter(
      ({ state, isDead, leftAt }) => state === null && !isDead && now - leftAt <= Math.max(...REBOOT_MS),
    )
    const { machines: wanted, exemption } =
      rebooting.length > 0 ? { machines: rebooting, exemption: null } : expectedReady(world)
    livenessExemption = exemption
    const missing = world.neverQuiet
      ? longMissing(world, wanted, readyLast)
      : firstMissing(world, wanted, lastMissing)
    lastMissing = missing?.[0] ?? null
    const lacking =
      missing === undefined
        ? (outstandingWork(world) ??
          workBlockedByAbsence(world) ??
          world.oracles.addresses.missing() ??
          world.oracles.initialLevel.missing())
        : notReady(missing)
    if (lacking === null && exemption === null) readySince ??= now
    else readySince = null
    if (readySince !== null && now - readySince >= QUIET_MS) {
      readyAt = readySince
      isOver = true
    } else if (exemption !== null && now - schedule.calmAt >= 60_000) {
      isOver = true
    } else if (now - schedule.calmAt >= schedule.boundMs) {
      violate(
        11,
        `${schedule.boundMs / 1000} s after the last fault ${lacking ?? 'not all machines are ready'}`,
      )
    }
    queue.add(now + (plans.length < LARGE_FROM ? CONVERGENCE_CHECK_MS : LARGE_CHECK_MS), checkConvergence)
  }
  if (schedule.endAt === null) queue.add(schedule.calmAt + 1, checkConvergence)
  else {
    queue.add(schedule.endAt, () => {
      isOver = true
    })
  }

  const watch = (): void => {
    world.oracles.watch()
    queue.add(now + WATCH_MS, watch)
  }
  queue.add(WATCH_MS, watch)

  while (violation === null && !isOver) {
    const at = queue.nextAt()
    const run = queue.take()
    if (run === undefined) break
    if (at > now) momentSteps = 0
    now = at
    run()
  }
  world.oracles.bounds.checkDiskSizes()
  atEnd({ machines })
  counters.add('steps', steps)
  const bootstrapExemption = world.oracles.bootstrap.exemption()
  const copiesExemption = world.oracles.copies.exemption()
  if (bootstrapExemption !== null) counters.unchecked(1)
  if (copiesExemption !== null) counters.unchecked('all')
  if (readyAt === null || excuses.size > 0) counters.unchecked(11)
  const general = [bootstrapExemption, copiesExemption, livenessExemption].filter((text) => text !== null)
  const disks = machines.map(({ disk }) => (disk.durable === null ? 'empty' : contentOf(disk.durable)))
  const course = `${(hashA >>> 0).toString(16).padStart(8, '0')}${(hashB >>> 0).toString(16).padStart(8, '0')}`
  return {
    violation,
    exemption: general[0] ?? null,
    exemptions: [...new Set([...general, ...excuses])].sort(),
    steps,
    virtualMs: now,
    digest: `${course}-${sha256(new TextEncoder().encode(disks.join())).slice(0, 8)}`,
    counts: counters.counts,
    readyAt,
  }
}

/** Finds a machine that is not ready. Checking the previous result first saves a tenth of the run time. */
function firstMissing(
  world: World,
  wanted: readonly Machine[],
  last: Machine | null,
): readonly [Machine, string] | undefined {
  const up = runningMachines(world)
  for (const machine of last !== null && wanted.includes(last) ? [last, ...wanted] : wanted) {
    const why = whyNotReady(world, machine, up)
    if (why !== null) return [machine, why]
  }
  return undefined
}

/** Finds a machine that has not been ready recently. The machines need not all be ready at the same time. */
function longMissing(
  world: World,
  wanted: readonly Machine[],
  readyLast: Map<Machine, number>,
): readonly [Machine, string] | undefined {
  const up = runningMachines(world)
  let late: readonly [Machine, string] | undefined
  for (const machine of wanted) {
    const why = whyNotReady(world, machine, up)
    if (why === null) readyLast.set(machine, world.now)
    else if (world.now - (readyLast.get(machine) ?? Number.NEGATIVE_INFINITY) > RECENT_MS)
      late ??= [machine, why]
  }
  return late
}

const notReady = ([machine, why]: readonly [Machine, string]): string =>
  `${machine.name} is not ready: ${why} (${statusSummary(machine)})`

function codeOf(event: Event): number {
  if (event.kind === 'message') {
    const { kind } = event.message
    return (kind.charCodeAt(0) * 31 + kind.length) * 127 + event.from.charCodeAt(event.from.length - 1)
  }
  return event.kind.length
}

function settingsOf(schedule: Schedule, index: number, operator: Keys | null): Settings {
  const plan = schedule.machines[index]
  const cluster = plan?.file === undefined ? schedule.cluster : withFile(schedule.cluster, plan.file)
  return {
    network: 'sim',
    networkId: digest(sha256(new TextEncoder().encode(`network ${schedule.seed}`))),
    expect: plan?.expect ?? 1,
    pin: null,
    settleMs: schedule.settleMs,
    founders: null,
    serverPreference: plan?.preference ?? 'neutral',
    allowEphemeral: false,
    cluster: operator === null ? cluster : { ...cluster, operators: [operator.id] },
  }
}

const withFile = (
  { distribution, vpnMode, vpnCidr, operators }: ClusterSettings,
  file: OwnFile,
): ClusterSettings => ({ ...file, distribution, vpnMode, vpnCidr, operators })
