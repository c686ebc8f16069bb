/**
 * Simulates the daemon code around src/features/shutdown/core in virtual time. RPCs can be slow or lost, and block on a
 * frozen receiver. Stopping the apps and making the backup can hang.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import { planOf } from '../../src/core/consensus/voters.ts'
import {
  advanceShutdownRecord,
  mergeShutdownRequest,
  type ShutdownHold,
  type ShutdownRecord,
  type ShutdownRequestMessage,
  shutdownHoldOf,
  type Uptime,
} from '../../src/core/shutdown/request.ts'
import type { NodeState } from '../../src/core/state.ts'
import {
  afterCall,
  afterRequestFrom,
  answerToCall,
  type Callee,
  mayRequestShutdown,
  NOT_YET_CALLED,
  SHUTDOWN_CALL_TIMEOUT_MS,
  toShutdownRequest,
} from '../../src/features/shutdown/core/calls.ts'
import { areAllBack } from '../../src/features/shutdown/core/return.ts'
import {
  advanceShutdown,
  isShutdownWorker,
  mayStopApps,
  type ShutdownReport,
  type ShutdownView,
} from '../../src/features/shutdown/core/stages.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import type { World } from '../engine/world.ts'
import type { Machine, ShutdownPart } from './machine.ts'

const POLL_INTERVAL_MS = { going: 250, returning: 2_000 } as const
const LATENCY_MS = [5, 5, 5, 50, 1_200] as const
const WORK_MS = [100, 3_000, 3_600_000] as const
const POWER_OFF_MS = [10, 500, 3_000] as const

export class SimulatedShutdown implements ShutdownPart {
  offMs = (): number => 0
  readonly #world: World
  readonly #machine: Machine
  readonly #random: Random
  /** The persisted shutdown record. */
  #record: ShutdownRecord | null = null
  #poweredAt: number | null = null
  /** The work in progress. Replacing this object cancels the work of an earlier phase or daemon. */
  #work = { callees: new Map<NodeId, Callee>(), begun: new Set<string>() }

  constructor(world: World, machine: Machine) {
    this.#world = world
    this.#machine = machine
    this.#random = randomFrom(world.seed, `shutdown ${machine.index}`)
  }

  start(): ShutdownHold {
    this.#poweredAt ??= this.#world.now
    this.#keep(this.#record && advanceShutdownRecord(this.#record, this.uptime()))
    this.#beginPhase()
    return this.hold()
  }

  hold(): ShutdownHold {
    return shutdownHoldOf(this.#record)
  }

  stopped(power: boolean): void {
    if (power) this.#poweredAt = null
  }

  wiped(): void {
    this.#keep(null)
  }

  begin(timeoutMs: number): void {
    const { oracles, machines, counters } = this.#world
    const ids = [oracles.shutdowns.requested(this.#machine, timeoutMs)]
    const orderAt = ({ boot, now }: Uptime): ShutdownRequestMessage => ({
      ...{ ids, who: 'UPS', why: null, boot, until: now + timeoutMs, timeoutMs },
      ...{ stage: 'announce', remarks: { apps: null, backup: null } },
    })
    const isAttacker = !this.#isServer(this.#machine.keys.id)
    if (isAttacker) counters.add('unauthorized shutdowns')
    for (const { shutdown, state, paused } of isAttacker ? machines : [this.#machine])
      if (state !== null && !paused) shutdown.answer(orderAt(shutdown.uptime()), this.#machine.keys.id)
  }

  uptime(): Uptime {
    return { boot: `${this.#machine.name} ${this.#poweredAt}`, now: this.#world.now - (this.#poweredAt ?? 0) }
  }

  #isServer(id: NodeId): boolean {
    const { state } = this.#machine
    return mayRequestShutdown(state && planOf(state), id)
  }

  #isServing(): boolean {
    return this.#isServer(this.#machine.keys.id) && this.#machine.state?.distribution.healthy === true
  }

  #members() {
    const { state, clock, core } = this.#machine
    if (state === null) return []
    return (
      planOf(state)?.members.map((member) => ({
        ...member,
        alive: core.isAlive(state, member.id, clock()),
      })) ?? []
    )
  }

  answer(order: ShutdownRequestMessage | null, from: NodeId): ShutdownReport {
    const isFromServer = this.#isServer(from)
    if (order !== null && isFromServer) {
      this.#change(this.#record && advanceShutdownRecord(this.#record, this.uptime()))
      const alive = this.#members().flatMap(({ id, alive }) => (alive ? id : []))
      const record = mergeShutdownRequest(this.#record, order, this.uptime(), alive)
      if (record !== this.#record) this.#world.oracles.shutdowns.taken(this.#machine, from, order.ids)
      this.#change(record)
      this.#work.callees.set(from, afterRequestFrom(this.#callee(from), order))
    }
    return {
      ...this.uptime(),
      ...answerToCall(this.#record, order, isFromServer),
      isServing: this.#isServing(),
    }
  }

  #keep(record: ShutdownRecord | null): void {
    const before = this.#record
    this.#record = record
    this.#world.oracles.shutdowns.persisted(this.#machine, record)
    if (record?.phase === 'going' && record.stage !== before?.stage)
      this.#world.trace?.machine(this.#machine, `is at the shutdown's stage ${record.stage}`)
  }

  #change(record: ShutdownRecord | null): void {
    const before = shutdownHoldOf(this.#record)
    this.#keep(record)
    const hold = shutdownHoldOf(record)
    if (hold === before) return
    if (hold === null) this.#world.counters.add('shutdowns completed')
    this.#beginPhase()
    this.#machine.handle({ kind: 'shutdown', hold })
  }

  #beginPhase(): void {
    this.#work = { callees: new Map(), begun: new Set() }
    const hold = shutdownHoldOf(this.#record)
    if (hold === null) return
    const poll = (record: ShutdownRecord, state: NodeState): void => {
      this.#after(POLL_INTERVAL_MS[hold], poll)
      const aged = advanceShutdownRecord(record, this.uptime())
      if (aged.phase !== hold) this.#change(aged)
      else if (hold === 'going') this.#goDown(aged, state)
      else this.#change(this.#isOver(aged, state) ? { ...aged, phase: 'over' } : aged)
    }
    this.#after(0, poll)
  }

  #isOver(record: ShutdownRecord, state: NodeState): boolean {
    const isGoing = (other: Machine): boolean => other.state !== null && other.shutdown.hold() === 'going'
    return (
      !this.#world.machines.some(isGoing) &&
      areAllBack(record, this.#machine.core.statusOf(state, this.#machine.clock()))
    )
  }

  /** Sets a timer for the current phase, which is delayed while the machine is frozen. */
  #after(ms: number, run: (record: ShutdownRecord, state: NodeState) => void): void {
    const work = this.#work
    this.#world.at(this.#world.now + ms, () => {
      const { state, paused } = this.#machine
      if (work !== this.#work || state === null || this.#record === null) return
      if (paused) this.#after(POLL_INTERVAL_MS.going, run)
      else run(this.#record, state)
    })
  }

  #once(name: string, run: () => void): void {
    if (this.#work.begun.has(name)) return
    this.#work.begun.add(name)
    run()
  }

  #goDown(before: ShutdownRecord, state: NodeState): void {
    const { id } = state
    const role = this.#isServer(id) ? 'server' : 'agent'
    const others = role === 'server' ? this.#members().filter((member) => member.id !== id) : []
    for (const other of others) this.#once(other.id, () => this.#call(other.id, before))
    const settings = planOf(state)?.settings
    const view: ShutdownView = {
      self: { id, role, isServing: this.#isServing() },
      peers: others.map((other) => ({ ...other, ...this.#callee(other.id) })),
      hasApps: settings?.k3s != null,
      hasDatastore: settings?.distribution !== 'none',
    }
    const { now } = this.uptime()
    const record = advanceShutdown(before, view, now)
    this.#change(record)
    const { stage } = record
    if (stage === 'off') this.#once(stage, () => this.#powerOff(record))
    else if (
      (stage === 'apps' && mayStopApps(record, view, now)) ||
      (stage === 'backup' && isShutdownWorker(view))
    )
      this.#once(stage, () =>
        this.#after(this.#random.pick(WORK_MS), (then) =>
          this.#change({ ...then, remarks: { ...then.remarks, [stage]: 'done' } }),
        ),
      )
  }

  #powerOff({ ids }: ShutdownRecord): void {
    const [world, machine] = [this.#world, this.#machine]
    world.oracles.shutdowns.poweredOff(machine, ids)
    this.#after(this.#random.pick(POWER_OFF_MS), () => {
      machine.crash(true)
      world.at(world.now + this.offMs(), () => machine.boot())
    })
  }

  #callee(id: NodeId): Callee {
    return this.#work.callees.get(id) ?? NOT_YET_CALLED
  }

  #call(id: NodeId, record: ShutdownRecord): void {
    const [world, machine, work] = [this.#world, this.#machine, this.#work]
    const order = toShutdownRequest(this.#callee(id), record)
    let isOver = false
    const end = (report: ShutdownReport | null): void => {
      if (isOver || work !== this.#work) return
      isOver = true
      const { callee, againMs } = afterCall(this.#callee(id), report, this.uptime().now)
      work.callees.set(id, callee)
      this.#after(againMs, (then) => this.#call(id, then))
    }
    this.#after(SHUTDOWN_CALL_TIMEOUT_MS, () => end(null))
    const other = world.machineOf(id)
    if (other?.state == null || !world.network.connects(machine.index, other.index)) {
      world.oracles.shutdowns.unreachable(id)
      return
    }
    const [{ state }, from] = [other, machine.keys.id]
    const arrive = (): void => {
      if (other.state !== state) return
      if (other.paused) world.at(world.now + POLL_INTERVAL_MS.going, arrive)
      else {
        const report = other.shutdown.answer(order, from)
        this.#after(this.#random.pick(LATENCY_MS), () => end(report))
      }
    }
    world.at(world.now + this.#random.pick(LATENCY_MS), arrive)
  }
}
