/**
 * Assigns the cluster's virtual IP to a network interface while this server holds the lease, and announces it by ARP.
 */
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { NEVER } from '../../../core/base/step.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { runProgram } from '../../base/run-program.ts'
import { toolEnvironment } from '../mesh/network-tools.ts'
import type { Interfaces } from '../p2p/addresses/interfaces.ts'
import { keptFile, type PlacedAddress } from './kept-address.ts'
import { announce, Renewals, removeAddress, setAddress } from './network-interface.ts'

/** The delays after which the ARP announcement is repeated, because a broadcast may be lost. */
const AGAIN_MS = [1_000, 2_000, 4_000, 8_000] as const
/** The kernel removes expired addresses in batches, up to this long after they expire. */
const KERNEL_MS = 250
/** The longest time that deleting stale conntrack entries may delay the return of an expired address. */
const CLEANUP_MS = 200

type Outcome =
  /** Nothing was assigned, because the virtual IP is already present or this server's lease on it is about to end. */
  | { readonly kind: 'unchanged' }
  /** The virtual IP was assigned. `isLate` means that the lease expired meanwhile, so no ARP announcement was sent. */
  | { readonly kind: 'set'; readonly isLate: boolean }
  | { readonly kind: 'failed'; readonly error: string }

export class HeldAddress {
  readonly #log: WriteLog
  readonly #bundledTools: string
  readonly #kept: ReturnType<typeof keptFile>
  readonly #renewals = new Renewals()
  #announcements: NodeJS.Timeout[] = []
  /** Whether the virtual IP was assigned too late to be announced. The next renewal then announces it. */
  #isUnannounced = false
  #placed: PlacedAddress | null

  constructor(stateDirectory: string, bundledTools: string, log: WriteLog) {
    this.#bundledTools = bundledTools
    this.#log = log
    this.#kept = keptFile(stateDirectory)
    this.#placed = this.#kept.read()
  }

  /** The virtual IP that this or an earlier daemon run assigned. The kernel may have expired it since. */
  get placed(): PlacedAddress | null {
    return this.#placed
  }

  get isOn(): boolean {
    return this.#placed !== null && isOn(this.#placed.address)
  }

  /** Starts managing a virtual IP that is still assigned to a network interface from before the daemon restarted. */
  adopt(found: PlacedAddress): void {
    this.#placed ??= found
  }

  /**
   * Assigns or renews the virtual IP on the interface named `card`. `until` is the lease's end on the monotonic clock.
   */
  async hold(address: string, card: string, until: number): Promise<Outcome> {
    const wasOn = this.isOn
    const hasExpired = this.#placed !== null && !wasOn
    if (hasExpired) {
      await Promise.race([deleteStaleConnections(address, 'tcp', this.#bundledTools), sleep(CLEANUP_MS)])
    }
    const leftMs = until - KERNEL_MS - performance.now()
    const seconds = until === NEVER ? 'forever' : Math.floor(leftMs / 1_000)
    if (seconds === 'forever') await this.#kept.note({ address, card })
    else if (seconds < 1) return { kind: 'unchanged' }
    if (wasOn || this.isOn) {
      this.#renewals.renew(address, card, seconds)
      if (this.#isUnannounced) this.#startServing(address)
      return { kind: 'unchanged' }
    }
    const error = await setAddress(address, card, seconds)
    if (error !== null) return { kind: 'failed', error }
    this.#placed = { address, card }
    this.#log('info', 'address.set', { address, card })
    // If this server's lease on the virtual IP expired while `ip` was running, send no ARP announcement, because
    // another server may hold the address now.
    this.#isUnannounced = performance.now() >= until
    if (this.#isUnannounced) return { kind: 'set', isLate: true }
    this.#startServing(address)
    return { kind: 'set', isLate: false }
  }

  #startServing(address: string): void {
    this.#isUnannounced = false
    this.announce()
    this.#endAnnouncements()
    this.#announcements = AGAIN_MS.map((ms) => setTimeout(() => this.announce(), ms).unref())
    // Stale conntrack entries can appear until the address is assigned. Their clients retransmit after a second.
    void deleteStaleConnections(address, 'tcp', this.#bundledTools)
    void deleteStaleConnections(address, 'udp', this.#bundledTools)
  }

  announce(): void {
    // Timers call this method, so an exception would end the daemon. A failed announcement is repeated later.
    this.#announceIfAssigned().catch(() => undefined)
  }

  async #announceIfAssigned(): Promise<void> {
    if (this.#placed !== null && this.isOn) await announce(this.#placed.address, this.#placed.card)
  }

  async remove(): Promise<void> {
    await this.leave()
    if (this.#placed !== null) await removeAddress(this.#placed.address, this.#placed.card)
    this.#placed = null
    await this.#kept.forget()
  }

  /** Stops renewing and announcing the virtual IP. The address stays on the interface until its lease expires. */
  async leave(): Promise<void> {
    this.#endAnnouncements()
    await this.#renewals.stop()
  }

  #endAnnouncements(): void {
    for (const timer of this.#announcements.splice(0)) clearTimeout(timer)
  }
}

/** Whether the IP address is assigned to one of this machine's network interfaces whose link is up. */
export const isOn = (address: string, interfaces: Interfaces = networkInterfaces()): boolean =>
  Object.values(interfaces).some((list) => list?.some((each) => each.address === address))

const TIMEOUT_MS = 5_000

const FILTERS = { tcp: ['--proto', 'tcp', '--state', 'SYN_SENT'], udp: ['--proto', 'udp'] } as const

/**
 * Deletes the conntrack entries of packets that reached this server while it did not have the virtual IP.
 *
 * A hostPort's DNAT rule matches only local addresses, and the kernel applies NAT rules only to a connection's first
 * packet. When the address returns, a retransmitted SYN would therefore bypass the rule and be refused. A UDP flow
 * would bypass the rule for as long as the client keeps sending.
 *
 * Ignores failures, because `conntrack` is optional, and exits with an error if no entry matches.
 */
async function deleteStaleConnections(
  address: string,
  protocol: keyof typeof FILTERS,
  bundledTools: string,
): Promise<void> {
  const env = toolEnvironment()
  // An entry without DNAT expects its replies from the virtual IP itself.
  const args = ['--delete', '--orig-dst', address, '--reply-src', address, ...FILTERS[protocol]]
  await runProgram('conntrack', args, {
    env: { ...env, PATH: `${env.PATH}:${bundledTools}` },
    isEnvWhole: true,
    timeoutMs: TIMEOUT_MS,
  })
}
