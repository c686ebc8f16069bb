/** Chooses the server that this node joins or connects through, and switches if it is removed or stops responding. */

import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { TARGET_MS } from '../../timing.ts'
import { noAnswer, noTarget } from '../problems/kubernetes-problems.ts'

/** How often a node that is not ready checks which servers it can reach, while at least one server is unreachable. */
const FAST_PROBE_MS = 5_000

export type ServerProbe = (address: string, role: KubernetesOrder['role']) => Promise<boolean>

export class ServerToJoin {
  readonly #probe: ServerProbe
  #current: string | null = null
  #answering: ReadonlySet<string> = new Set()
  #asked: { readonly at: number; readonly of: string } | null = null
  #unreachable: readonly string[] = []

  constructor(probe: ServerProbe) {
    this.#probe = probe
  }

  /** The names of the servers that did not respond to the last probe. */
  get unreachable(): readonly string[] {
    return this.#unreachable
  }

  answers(address: string): boolean {
    return this.#answering.has(address)
  }

  check(order: KubernetesOrder, target: string | null, hasLog: boolean): void {
    const isJoining = order.action === 'join'
    if (target === null) {
      if (order.role === 'agent' || isJoining) throw noTarget(order.kind)
      return
    }
    // Delay the first start until the target server responds. Otherwise k3s or k0s would exit, and the restart backoff
    // would slow down the join.
    if (isJoining && !hasLog && !order.settings.external && !this.answers(target)) throw noAnswer(order)
  }

  /**
   * Forgets which servers were reachable, so that they are probed again. It is called when k3s or k0s exits, because
   * the server through which this node connects may have gone down.
   */
  askAgain(): void {
    this.#asked = null
  }

  /**
   * Chooses the address of the server to connect through, preferring the address used at the previous start (`last`).
   * The servers are probed less often while this node is ready.
   */
  async choose(
    order: KubernetesOrder,
    last: string | null,
    isReady: boolean,
    now: number,
  ): Promise<string | null> {
    const addresses = order.members
      .map(({ address }) => address)
      .filter((address) => address !== order.self.address)
    if (order.action === 'initialise' || addresses.length === 0) {
      this.#unreachable = []
      return null
    }
    const current =
      [this.#current, last].find((address) => address !== null && addresses.includes(address)) ?? null
    const of = addresses.join()
    const intervalMs = isReady || this.#unreachable.length === 0 ? TARGET_MS : FAST_PROBE_MS
    if (this.#asked === null || this.#asked.of !== of || now - this.#asked.at >= intervalMs) {
      this.#asked = { at: now, of }
      const asked = await Promise.all(
        addresses.map(async (address) => ((await this.#probe(address, order.role)) ? [address] : [])),
      )
      this.#answering = new Set(asked.flat())
      this.#unreachable = order.members
        .filter(({ address }) => !this.answers(address))
        .map(({ name }) => name)
    }
    this.#current =
      current !== null && this.answers(current)
        ? current
        : (addresses.find((address) => this.answers(address)) ?? current ?? addresses[0] ?? null)
    return this.#current
  }
}
