/** Runs each stage of a shutdown (core/stages.ts), up to powering off this machine. */

import { errorText } from '../../core/base/error-text.ts'
import { joinNames } from '../../core/base/join-names.ts'
import {
  markShutdownFailed,
  SHUTDOWN_WARNING_LENGTH_MAX,
  type ShutdownRecord,
} from '../../core/shutdown/request.ts'
import type { ClusterMember } from '../../core/status/report.ts'
import { hasKubernetes, type StatusDocument } from '../../core/status/status.ts'
import { stopApps } from './apps.ts'
import { mayRequestShutdown } from './core/calls.ts'
import {
  advanceShutdown,
  isShutdownWorker,
  mayStopApps,
  type ShutdownProgress,
  type ShutdownView,
  stateOfPeer,
} from './core/stages.ts'
import type { ShutdownMachine } from './machine.ts'
import { MemberCalls } from './peers.ts'

/** Reads and updates this machine's persistent shutdown state. RPCs from other servers can change it at any time. */
export interface StoredShutdown {
  current(): ShutdownRecord
  change(record: ShutdownRecord): void
  /** Resolves when the latest shutdown state has been written to disk, or the write has failed. */
  whenSaved(): Promise<void>
  wake(): void
}

const APPS_POLL_INTERVAL_MS = 1_000
/**
 * How long to wait for the shutdown state to be saved. The wait is limited, so a stalled disk
 * cannot block the power-off.
 */
const SAVE_TIMEOUT_MS = 2_000
const POWER_OFF_ATTEMPTS = 3
const POWER_OFF_RETRY_DELAY_MS = 1_000

/** Whether this machine is a healthy server, which can stop or start the apps and save a backup. */
export const isServing = (status: StatusDocument): boolean =>
  status.self.role === 'server' && status.self.stage === 'ready' && status.distribution.healthy

export const otherMembers = (machine: ShutdownMachine): ClusterMember[] =>
  machine.members().filter(({ id }) => id !== machine.id)

export class ShutdownSequence {
  readonly #machine: ShutdownMachine
  readonly #record: StoredShutdown
  readonly #calls: MemberCalls
  readonly #stopping = new AbortController()
  readonly #startedTasks = new Set<string>()
  #isPoweringOff = false
  #remainingApps: readonly string[] = []

  constructor(machine: ShutdownMachine, record: StoredShutdown) {
    this.#machine = machine
    this.#record = record
    const { call, uptime } = machine
    this.#calls = new MemberCalls({ call, uptime, record: record.current, onUpdate: record.wake })
  }

  get calls(): Pick<MemberCalls, 'recordRequestFrom' | 'callAgain'> {
    return this.#calls
  }

  /** Whether the operating system has accepted the power-off command. */
  get isPoweringOff(): boolean {
    return this.#isPoweringOff
  }

  /**
   * Moves the shutdown to its next stage if that is due. A stage's task, such as stopping the apps, runs in the
   * background, so that a slow task cannot hold the shutdown past the stage's deadline.
   */
  step(): void {
    const view = this.#view()
    const { now } = this.#machine.uptime()
    const record = advanceShutdown(this.#record.current(), view, now)
    this.#record.change(record)

    const { stage } = record
    if (stage === 'off') this.#runOnce(stage, () => this.#powerOff())
    else if (stage === 'apps' && mayStopApps(record, view, now)) this.#runOnce(stage, () => this.#stopApps())
    else if (stage === 'backup' && isShutdownWorker(view)) this.#runOnce(stage, () => this.#backUp())
  }

  progress(): ShutdownProgress {
    const { stage, remarks, failure } = this.#record.current()
    const { name, role } = this.#machine.status().self
    const peers = this.#view().peers.map((peer) => ({
      name: peer.name,
      role: peer.role,
      state: stateOfPeer(peer),
      why: peer.reported?.stays ?? null,
    }))
    const state = failure === null ? 'going' : 'stays'
    return { stage, remarks, machines: [{ name, role, state, why: failure }, ...peers] }
  }

  stop(): void {
    this.#stopping.abort()
    this.#calls.stop()
  }

  #view(): ShutdownView {
    const status = this.#machine.status()
    const { id, plan } = this.#machine
    const role = mayRequestShutdown(plan(), id) ? 'server' : 'agent'
    const peers = role === 'server' ? otherMembers(this.#machine) : []
    return {
      self: { id, role, isServing: isServing(status) },
      // `stateOf` also starts calling a member that has not been called yet.
      peers: peers.map((member) => ({ ...member, ...this.#calls.stateOf(member.id) })),
      hasApps: hasKubernetes(status),
      appsLeft: this.#remainingApps,
      hasDatastore: status.distribution.kind !== 'none',
    }
  }

  #runOnce(name: string, work: () => Promise<void>): void {
    if (this.#startedTasks.has(name)) return
    this.#startedTasks.add(name)
    void work().finally(this.#record.wake)
  }

  #recordOutcome(task: 'apps' | 'backup', text: string): void {
    const record = this.#record.current()
    if (this.#stopping.signal.aborted || record.remarks[task] !== null) return
    this.#record.change({
      ...record,
      remarks: { ...record.remarks, [task]: text.slice(0, SHUTDOWN_WARNING_LENGTH_MAX) },
    })
  }

  async #stopApps(): Promise<void> {
    const { withApi, clock, log } = this.#machine
    const podsToStop = new Set<string>()

    while (!this.#stopping.signal.aborted && this.#record.current().stage === 'apps') {
      const stoppingMachines = this.progress().machines.flatMap(({ name, state }) =>
        state === 'going' ? name : [],
      )
      try {
        this.#remainingApps = await withApi((api) => stopApps(api, stoppingMachines, podsToStop))
        if (this.#remainingApps.length === 0) {
          return this.#recordOutcome(
            'apps',
            `the apps have stopped: ${podsToStop.size} pod${podsToStop.size === 1 ? '' : 's'}`,
          )
        }
      } catch (error) {
        log('warn', 'shutdown.apps-not-stopped', { message: errorText(error) })
      }
      await clock.sleep(APPS_POLL_INTERVAL_MS)
    }

    if (this.#remainingApps.length > 0) {
      log('warn', 'shutdown.apps-not-stopped', {
        message: `stopped waiting for ${joinNames(this.#remainingApps)}`,
      })
    }
  }

  async #backUp(): Promise<void> {
    try {
      this.#recordOutcome('backup', `the backup is ${await this.#machine.backUp()}`)
    } catch (error) {
      this.#recordOutcome('backup', `no backup: ${errorText(error)}`)
    }
  }

  async #powerOff(): Promise<void> {
    const { power, clock, uptime } = this.#machine
    await Promise.race([this.#record.whenSaved(), clock.sleep(SAVE_TIMEOUT_MS)])
    for (let attempt = 1; !this.#stopping.signal.aborted; attempt += 1) {
      const error = await power.powerOff(this.#record.current().until - uptime().now)
      this.#isPoweringOff = error === null
      if (error === null || this.#stopping.signal.aborted) return
      if (attempt === POWER_OFF_ATTEMPTS) {
        return this.#record.change(markShutdownFailed(this.#record.current(), error, uptime().now))
      }
      await clock.sleep(POWER_OFF_RETRY_DELAY_MS)
    }
  }
}
