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
import { type AssignedAddress, openAddressRecord } from './address-record.ts'
import { AddressRenewals, announceAddress, removeAddress, setAddress } from './network-interface.ts'

/** The delays after which the ARP announcement is repeated, because a broadcast may be lost. */
const REANNOUNCE_DELAYS_MS = [1_000, 2_000, 4_000, 8_000] as const
/** The kernel removes expired addresses in batches, up to this long after they expire. */
const KERNEL_EXPIRY_DELAY_MS = 250
/** The longest time that deleting stale conntrack entries may delay the return of an expired address. */
const CLEANUP_TIMEOUT_MS = 200

type HoldOutcome =
  /** Nothing was assigned, because the virtual IP is already present or this server's lease on it is about to end. */
  | { readonly kind: 'unchanged' }
  /** The virtual IP was assigned. `isLate` means that the lease expired meanwhile, so no ARP announcement was sent. */
  | { readonly kind: 'set'; readonly isLate: boolean }
  | { readonly kind: 'failed'; readonly error: string }

export class HeldAddress {
  readonly #log: WriteLog
  readonly #bundledTools: string
  readonly #addressRecord: ReturnType<typeof openAddressRecord>
  readonly #renewals = new AddressRenewals()
  #announcements: NodeJS.Timeout[] = []
  /** Whether the virtual IP was assigned too late to be announced. The next renewal then announces it. */
  #isUnannounced = false
  #assigned: AssignedAddress | null

  constructor(stateDirectory: string, bundledTools: string, log: WriteLog) {
    this.#bundledTools = bundledTools
    this.#log = log
    this.#addressRecord = openAddressRecord(stateDirectory)
    this.#assigned = this.#addressRecord.read()
  }

  /** The virtual IP that this or an earlier daemon run assigned. The kernel may have expired it since. */
  get assigned(): AssignedAddress | null {
    return this.#assigned
  }

  get isAssigned(): boolean {
    return this.#assigned !== null && isAddressAssigned(this.#assigned.address)
  }

  /** Starts managing a virtual IP that is still assigned to a network interface from before the daemon restarted. */
  adopt(assigned: AssignedAddress): void {
    this.#assigned ??= assigned
  }

  /** Assigns or renews the virtual IP on a network interface. `leaseEnd` is a time on the monotonic clock. */
  async hold(address: string, nic: string, leaseEnd: number): Promise<HoldOutcome> {
    const wasAssigned = this.isAssigned
    const hasExpired = this.#assigned !== null && !wasAssigned
    if (hasExpired) {
      await Promise.race([
        deleteStaleConnections(address, 'tcp', this.#bundledTools),
        sleep(CLEANUP_TIMEOUT_MS),
      ])
    }

    const remainingMs = leaseEnd - KERNEL_EXPIRY_DELAY_MS - performance.now()
    const lifetimeS = leaseEnd === NEVER ? 'forever' : Math.floor(remainingMs / 1_000)
    // The kernel never removes a permanent address, so first record the address and its interface (`card`) on disk.
    if (lifetimeS === 'forever') await this.#addressRecord.note({ address, card: nic })
    else if (lifetimeS < 1) return { kind: 'unchanged' }

    if (wasAssigned || this.isAssigned) {
      this.#renewals.renew(address, nic, lifetimeS)
      if (this.#isUnannounced) this.#startServing(address)
      return { kind: 'unchanged' }
    }

    const error = await setAddress(address, nic, lifetimeS)
    if (error !== null) return { kind: 'failed', error }
    this.#assigned = { address, card: nic }
    this.#log('info', 'address.set', { address, card: nic })

    // If this server's lease on the virtual IP expired while `ip` was running, send no ARP announcement, because
    // another server may hold the address now.
    this.#isUnannounced = performance.now() >= leaseEnd
    if (this.#isUnannounced) return { kind: 'set', isLate: true }
    this.#startServing(address)
    return { kind: 'set', isLate: false }
  }

  #startServing(address: string): void {
    this.#isUnannounced = false
    this.announce()
    this.#cancelAnnouncements()
    this.#announcements = REANNOUNCE_DELAYS_MS.map((delayMs) =>
      setTimeout(() => this.announce(), delayMs).unref(),
    )

    // Stale conntrack entries can appear until the address is assigned. Their clients retransmit after a second.
    void deleteStaleConnections(address, 'tcp', this.#bundledTools)
    void deleteStaleConnections(address, 'udp', this.#bundledTools)
  }

  announce(): void {
    // Timers call this method, so an exception would end the daemon. A failed announcement is repeated later.
    this.#announceIfAssigned().catch(() => undefined)
  }

  async #announceIfAssigned(): Promise<void> {
    if (this.#assigned !== null && this.isAssigned) {
      await announceAddress(this.#assigned.address, this.#assigned.card)
    }
  }

  async remove(): Promise<void> {
    await this.stopRenewing()
    if (this.#assigned !== null) await removeAddress(this.#assigned.address, this.#assigned.card)
    this.#assigned = null
    await this.#addressRecord.forget()
  }

  /** Stops renewing and announcing the virtual IP. The address stays on the interface until its lease expires. */
  async stopRenewing(): Promise<void> {
    this.#cancelAnnouncements()
    await this.#renewals.stop()
  }

  #cancelAnnouncements(): void {
    for (const timer of this.#announcements.splice(0)) clearTimeout(timer)
  }
}

/** Whether the IP address is assigned to one of this machine's network interfaces whose link is up. */
export const isAddressAssigned = (address: string, interfaces: Interfaces = networkInterfaces()): boolean =>
  Object.values(interfaces).some((entries) => entries?.some((entry) => entry.address === address))

const CONNTRACK_TIMEOUT_MS = 5_000

const CONNTRACK_FILTERS = { tcp: ['--proto', 'tcp', '--state', 'SYN_SENT'], udp: ['--proto', 'udp'] } as const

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
  protocol: keyof typeof CONNTRACK_FILTERS,
  bundledTools: string,
): Promise<void> {
  const env = toolEnvironment()
  // An entry without DNAT expects its replies from the virtual IP itself.
  const args = ['--delete', '--orig-dst', address, '--reply-src', address, ...CONNTRACK_FILTERS[protocol]]
  await runProgram('conntrack', args, {
    env: { ...env, PATH: `${env.PATH}:${bundledTools}` },
    isEnvWhole: true,
    timeoutMs: CONNTRACK_TIMEOUT_MS,
  })
}
