/** Polls the status of every host, and reports changes with their times. */
import type { StatusDocument } from '../../src/core/status/status.ts'
import type { LabHost } from './host.ts'
import { until } from './until.ts'
import type { LabView } from './view.ts'

export interface StatusChange {
  readonly host: LabHost
  /** Null if the host was unreachable. */
  readonly before: StatusDocument | null
  /** Null if the host is unreachable now. */
  readonly after: StatusDocument | null
  /** The time since the watch started. */
  readonly atMs: number
}

export class StatusWatch {
  readonly #hosts: () => readonly LabHost[]
  readonly #everyMs: number
  readonly #latest = new Map<number, StatusDocument>()
  readonly #listeners: ((change: StatusChange) => void)[] = []
  #startedAt = performance.now()
  readonly #timers = new Set<NodeJS.Timeout>()
  #stopped = false

  constructor(hosts: () => readonly LabHost[], everyMs = 100) {
    this.#hosts = hosts
    this.#everyMs = everyMs
  }

  start(): void {
    this.#stopped = false
    this.#startedAt = performance.now()
    for (const host of this.#hosts()) void this.#follow(host)
  }

  stop(): void {
    this.#stopped = true
    for (const timer of this.#timers) clearTimeout(timer)
  }

  get view(): LabView {
    return this.#latest
  }

  elapsedMs(): number {
    return Math.round(performance.now() - this.#startedAt)
  }

  onChange(listener: (change: StatusChange) => void): void {
    this.#listeners.push(listener)
  }

  /** @returns milliseconds since the start */
  async until(what: string, test: (view: LabView) => boolean, timeoutMs: number): Promise<number> {
    await until(what, () => test(this.#latest), {
      timeoutMs,
      everyMs: Math.max(10, this.#everyMs / 4),
      describe: () => describeView(this.#latest),
    })
    return this.elapsedMs()
  }

  /** Polls each host separately, so that a hung host does not delay the others. */
  async #follow(host: LabHost): Promise<void> {
    await this.#poll(host)
    if (this.#stopped) return
    const timer = setTimeout(() => {
      this.#timers.delete(timer)
      void this.#follow(host)
    }, this.#everyMs)
    this.#timers.add(timer)
  }

  async #poll(host: LabHost): Promise<void> {
    // A machine that just lost its power has no socket.
    const after = await host.status().catch(() => null)
    if (this.#stopped) return
    const before = this.#latest.get(host.index) ?? null
    if (after === null) this.#latest.delete(host.index)
    else this.#latest.set(host.index, after)
    if (before === null && after === null) return
    const change: StatusChange = { host, before, after, atMs: this.elapsedMs() }
    for (const listener of this.#listeners) listener(change)
  }
}

/** Formats the status of each host as one line. */
export function describeView(view: LabView): string {
  const lines = [...view.values()].map(({ self, cluster, nodes, distribution, waitingFor, problems }) => {
    const paths = nodes.map((node) => `${node.name}:${node.path}`).join(' ')
    const rest = [...waitingFor, ...problems.map((problem) => `! ${problem.code}: ${problem.message}`)]
    return [
      `${self.name} ${self.stage} ${self.role} ${self.address ?? '-'}`,
      `${cluster.state} ${cluster.id?.slice(0, 8) ?? '-'} term ${cluster.term} index ${cluster.planIndex ?? '-'}`,
      paths,
      `${distribution.kind} ${distribution.members.map((m) => `${m.name}:${m.voter}/${m.healthy}`).join(' ')}`,
      ...rest,
    ].join(' | ')
  })
  return `\n${lines.join('\n')}`
}
