/**
 * Tracks which machines are down during a rollout. A machine counts as down from its power-off until it has rebooted
 * and reports that it and its datastore are healthy.
 */
import type { LabHost } from '../machines/host.ts'
import { isReady } from '../machines/view.ts'
import type { StatusChange } from '../machines/watch.ts'

export class Downtimes {
  readonly #isServer: (host: LabHost) => boolean
  /** Machines that are down, and whether they are on again. */
  readonly #down = new Map<LabHost, { isOn: boolean }>()
  #servers = 0
  #agents = 0

  constructor(isServer: (host: LabHost) => boolean) {
    this.#isServer = isServer
  }

  /** The highest numbers of servers and agents that were down at the same time. */
  get peak(): { readonly servers: number; readonly agents: number } {
    return { servers: this.#servers, agents: this.#agents }
  }

  get now(): readonly LabHost[] {
    return [...this.#down.keys()]
  }

  wentDown(host: LabHost): void {
    this.#down.set(host, { isOn: false })
    const servers = this.now.filter(this.#isServer).length
    this.#servers = Math.max(this.#servers, servers)
    this.#agents = Math.max(this.#agents, this.#down.size - servers)
  }

  booted(host: LabHost): void {
    const entry = this.#down.get(host)
    if (entry !== undefined) entry.isOn = true
  }

  /** Marks a rebooted machine as up once it is healthy. Call this from {@link StatusWatch.onChange}. */
  observe({ host, after }: StatusChange): void {
    if (this.#down.get(host)?.isOn !== true || after === null) return
    const { kind, healthy } = after.distribution
    if (isReady(new Map([[host.index, after]]), 1) && (kind === 'none' || healthy)) this.#down.delete(host)
  }
}
