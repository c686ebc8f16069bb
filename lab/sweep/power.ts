/** Controls the power of a sweep's machines. A single loop does all the switching, which avoids races. */
import { chmodSync, existsSync, globSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type LabHost, pathOn } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { DISK_PATH } from '../machines/lab-machine.ts'
import { LogTail } from '../nemesis/logs.ts'
import type { Cut, Trigger } from './plan.ts'

const POLL_MS = { armed: 20, idle: 200 } as const
const POWER_OFF_FILE = '/run/poweroff'

interface Machine {
  readonly host: LabHost
  readonly tail: LogTail
  /** The events that the daemon has logged since the cuts were armed. */
  readonly events: Set<string>
  /** When its power returns; null while it is on. */
  offUntil: number | null
  isShuttingDown: boolean
}

interface Armed {
  readonly cut: Cut
  readonly oldFiles: ReadonlySet<string>
  /** The machines that have reached the trigger, in order. */
  readonly reached: Map<Machine, number>
}

export class Power {
  readonly #lab: Lab
  readonly #machines: readonly Machine[]
  readonly #env: Readonly<Record<string, string>>
  readonly #onCut: (cut: Cut, where: string) => void
  readonly #armed = new Set<Armed>()
  #isOverdue = false

  constructor(lab: Lab, hosts: readonly LabHost[], onCut: (cut: Cut, where: string) => void) {
    this.#lab = lab
    this.#onCut = onCut
    this.#machines = hosts.map((host) => ({
      host,
      tail: new LogTail(host),
      events: new Set(),
      offUntil: null,
      isShuttingDown: false,
    }))
    this.#env = { MUSTER_POWEROFF: lab.share('poweroff', `#!/bin/sh\n: >${POWER_OFF_FILE}\n`) }
    chmodSync(join(lab.directory, 'shared/poweroff'), 0o755)
  }

  /** How many cuts are still to come. */
  get pending(): number {
    return this.#armed.size
  }

  get isAllOn(): boolean {
    return this.#machines.every(({ offUntil, isShuttingDown }) => offUntil === null && !isShuttingDown)
  }

  arm(cuts: readonly Cut[]): void {
    this.#isOverdue = false
    for (const { events } of this.#machines) events.clear()
    for (const cut of cuts) {
      const oldFiles = new Set(this.#machines.flatMap(({ host }) => filesAt(host, cut.after)))
      this.#armed.add({ cut, oldFiles, reached: new Map() })
    }
  }

  /**
   * Triggers the remaining cuts at the end of a step, because a trigger file may have existed only between two
   * polls.
   */
  cutNow(): void {
    this.#isOverdue = true
  }

  /** Starts the daemons, and performs the cuts until the signal aborts. Throws if a daemon exits unexpectedly. */
  async run(signal: AbortSignal): Promise<void> {
    await Promise.all(this.#machines.map(({ host }) => host.startDaemon({ env: this.#env })))
    for (; !signal.aborted; await sleep(this.pending > 0 ? POLL_MS.armed : POLL_MS.idle)) {
      for (const machine of this.#on()) this.#observe(machine)
      for (const armed of this.#armed) await this.#cutIfDue(armed)
      for (const machine of this.#on()) await this.#haltIfAsked(machine)
      // Power no machine on while others are still shutting down.
      if (!this.#on().some(({ isShuttingDown }) => isShuttingDown))
        await Promise.all(this.#machines.map((machine) => this.#switchOnIfDue(machine)))
    }
  }

  #on(): Machine[] {
    return this.#machines.filter(({ offUntil }) => offUntil === null)
  }

  #observe(machine: Machine): void {
    const { host, tail, events } = machine
    if (!host.running) throw new Error(`the daemon of ${host.name} has ended by itself`)
    for (const { event, stage } of tail.readNewEvents()) {
      events.add(`log:${event}`).add(`log:${event} ${stage}`)
      if (event === 'shutdown.begun') machine.isShuttingDown = true
    }
    for (const { cut, oldFiles, reached } of this.#armed) {
      if (reached.has(machine)) continue
      if (events.has(cut.after) || filesAt(host, cut.after).some((path) => !oldFiles.has(path)))
        reached.set(machine, performance.now())
    }
  }

  async #cutIfDue(armed: Armed): Promise<void> {
    const { cut, reached } = armed
    const [machine = this.#machines[cut.rank], at] = [...reached][cut.rank] ?? []
    const sinceMs = at === undefined ? null : Math.round(performance.now() - at)
    const isDue = sinceMs === null ? this.#isOverdue : sinceMs >= cut.delayMs
    if (!isDue || machine?.offUntil !== null) return
    await Promise.all(
      (cut.isAll ? this.#on() : [machine]).map((victim) => {
        victim.offUntil = performance.now() + cut.outageMs
        // Syncing any file commits the journal, as ext4 does by itself every five seconds.
        if (cut.isCommitted) writeFileSync(pathOn(victim.host, `${DISK_PATH}/commit`), 'now', { flush: true })
        return this.#lab.powerOff(victim.host)
      }),
    )
    this.#armed.delete(armed)
    this.#postponeOthers()
    const when = sinceMs === null ? `at the end, without ${cut.after}` : `${sinceMs} ms after ${cut.after}`
    this.#onCut(
      cut,
      `${machine.host.name}${cut.isAll && this.#machines.length > 1 ? ' and all others' : ''}, ${when}`,
    )
  }

  /** Postpones cuts that fall due during an outage until k3s next starts. They would otherwise hit an idle machine. */
  #postponeOthers(): void {
    for (const armed of this.#armed) {
      const machine = [...armed.reached.keys()][armed.cut.rank]
      if (machine === undefined || machine.offUntil === null) continue
      machine.events.clear()
      // Treat the other machines as having reached the trigger first.
      const others = this.#machines.filter((other) => other !== machine)
      const cut: Cut = { ...armed.cut, after: 'log:datastore.started', rank: others.length }
      this.#armed.delete(armed)
      this.#armed.add({ ...armed, cut, reached: new Map(others.map((other) => [other, 0])) })
    }
  }

  async #haltIfAsked(machine: Machine): Promise<void> {
    if (!existsSync(pathOn(machine.host, POWER_OFF_FILE))) return
    machine.offUntil = 0
    await this.#lab.halt(machine.host)
  }

  async #switchOnIfDue(machine: Machine): Promise<void> {
    if (machine.offUntil === null || performance.now() < machine.offUntil) return
    // Discard the log lines of the previous boot.
    machine.tail.readNewEvents()
    await this.#lab.powerOn(machine.host)
    await machine.host.startDaemon({ env: this.#env })
    machine.isShuttingDown = false
    machine.offUntil = null
  }
}

function filesAt(host: LabHost, trigger: Trigger): string[] {
  const [place, pattern = ''] = trigger.split(':')
  if (place === 'log') return []
  const cwd = place === 'k3s' ? pathOn(host, '/var/lib/rancher/k3s') : host.access.stateDirectory
  return globSync(pattern, { cwd }).map((path) => join(host.name, path))
}
