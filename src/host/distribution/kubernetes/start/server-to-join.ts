/** Chooses the server that this node joins or connects through, and switches if it is removed or stops responding. */

import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { SERVER_PROBE_INTERVAL_MS } from '../../timing.ts'
import { noServerAnswers, noServerToJoin } from '../problems/kubernetes-problems.ts'

/** How often a node that is not ready checks which servers it can reach, while at least one server is unreachable. */
const FAST_PROBE_INTERVAL_MS = 5_000

export type ServerProbe = (address: string, role: KubernetesSpec['role']) => Promise<boolean>

export class ServerToJoin {
  readonly #probe: ServerProbe
  #currentAddress: string | null = null
  #reachableAddresses: ReadonlySet<string> = new Set()
  #lastProbe: { readonly at: number; readonly addressesKey: string } | null = null
  #unreachable: readonly string[] = []

  constructor(probe: ServerProbe) {
    this.#probe = probe
  }

  /** The names of the servers that did not respond to the last probe. */
  get unreachableServers(): readonly string[] {
    return this.#unreachable
  }

  isReachable(address: string): boolean {
    return this.#reachableAddresses.has(address)
  }

  /**
   * Throws if k3s or k0s needs a server to join, but there is none, or a first join would find it unreachable. `hasLog`
   * says whether etcd has started on this machine before.
   */
  check(spec: KubernetesSpec, target: string | null, hasLog: boolean): void {
    const isJoining = spec.action === 'join'
    if (target === null) {
      if (spec.role === 'agent' || isJoining) throw noServerToJoin(spec.kind)
      return
    }

    // Delay the first start until the target server responds. Otherwise k3s or k0s would exit, and the restart backoff
    // would slow down the join.
    if (isJoining && !hasLog && !spec.settings.external && !this.isReachable(target)) {
      throw noServerAnswers(spec)
    }
  }

  /**
   * Forgets which servers were reachable, so that they are probed again. It is called when k3s or k0s exits, because
   * the server through which this node connects may have gone down.
   */
  expireProbe(): void {
    this.#lastProbe = null
  }

  /**
   * Chooses the address of the server to connect through, preferring the address used at the previous start.
   * The servers are probed less often while this node is ready.
   */
  async choose(
    spec: KubernetesSpec,
    previousAddress: string | null,
    isReady: boolean,
    now: number,
  ): Promise<string | null> {
    const addresses = spec.members
      .map(({ address }) => address)
      .filter((address) => address !== spec.self.address)
    if (spec.action === 'initialise' || addresses.length === 0) {
      this.#unreachable = []
      return null
    }

    const currentAddress =
      [this.#currentAddress, previousAddress].find(
        (address) => address !== null && addresses.includes(address),
      ) ?? null

    const addressesKey = addresses.join()
    const intervalMs =
      isReady || this.#unreachable.length === 0 ? SERVER_PROBE_INTERVAL_MS : FAST_PROBE_INTERVAL_MS
    if (
      this.#lastProbe === null ||
      this.#lastProbe.addressesKey !== addressesKey ||
      now - this.#lastProbe.at >= intervalMs
    ) {
      this.#lastProbe = { at: now, addressesKey }
      const reachable = await Promise.all(
        addresses.map(async (address) => ((await this.#probe(address, spec.role)) ? [address] : [])),
      )
      this.#reachableAddresses = new Set(reachable.flat())
      this.#unreachable = spec.members
        .filter(({ address }) => !this.isReachable(address))
        .map(({ name }) => name)
    }

    // Keep the current server while it responds, or else take the first that responds. If none responds, keep the
    // current server, or start with the first.
    this.#currentAddress =
      currentAddress !== null && this.isReachable(currentAddress)
        ? currentAddress
        : (addresses.find((address) => this.isReachable(address)) ?? currentAddress ?? addresses[0] ?? null)
    return this.#currentAddress
  }
}
