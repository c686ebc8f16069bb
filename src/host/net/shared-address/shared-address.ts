/**
 * Keeps the shared address (the cluster's virtual IP) on an interface while this server holds its lease
 * (core/shared-address/lease.ts).
 */
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { NEVER } from '../../../core/base/step.ts'
import type { AddressFacts, AddressOrder } from '../../../core/plan/orders.ts'
import { type Controller, ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import type { Interfaces } from '../p2p/addresses/interfaces.ts'
import { AddressConflicts } from './address-conflicts.ts'
import { HeldAddress, isOn } from './held-address.ts'
import { type AddressPlace, divertingRoute, isLeased, placeOf } from './network-interface.ts'
import { notSet, outside, ownAddress } from './problems.ts'

const CHECK_MS = 10_000
/** How long a stopping daemon waits for another server to take over the virtual IP. */
const HAND_OVER_MS = 1_500
const FLUSH_MS = 250
/**
 * How often to check whether another machine uses the virtual IP. Each check also announces the address again, for
 * routers that missed a failover.
 */
const DUPLICATE_CHECK_MS = 30_000

interface Parts {
  readonly stateDirectory: string
  /** The directory of the programs that k3s bundles, which include `conntrack`. */
  readonly bundledTools: string
  /** The cluster's virtual IP according to the plan stored on disk, or null if there is none. */
  readonly expected: string | null
  readonly log: WriteLog
  readonly onFacts: (facts: AddressFacts) => void
}

export interface SharedAddress {
  apply(order: AddressOrder): void
  /** Calls `ask` to request a handover of the virtual IP, and waits for another server to take the address. */
  handOver(ask: () => void): Promise<void>
  /** Stops managing the virtual IP. If `keep` is true, the address stays assigned until its lease expires. */
  stop(keep: boolean): Promise<void>
}

export function startSharedAddress(parts: Parts): SharedAddress {
  const controller = new AddressController(parts)
  return {
    apply: (order) => controller.apply(order),
    handOver: (ask) => controller.handOver(ask),
    stop: (keep) => controller.stop(keep),
  }
}

class AddressController implements SharedAddress {
  readonly #parts: Parts
  readonly #held: HeldAddress
  readonly #conflicts = new AddressConflicts()
  readonly #loop: ControllerLoop
  readonly #stopDuplicateChecks = pollEvery(DUPLICATE_CHECK_MS, () => this.#checkDuplicate())
  #order: AddressOrder | null = null
  #reported: AddressFacts | null = null
  #place: AddressPlace = { kind: 'none' }
  #problems: readonly HostProblem[] = []
  #checkedAt = Number.NEGATIVE_INFINITY
  #checkedAddress: string | null = null
  /** Whether the interface's primary address comes from DHCP. */
  #isDhcp = false
  /**
   * Whether `ip` failed to assign the virtual IP. If so, this server reports that it cannot hold the virtual IP until
   * it next checks its network interfaces.
   */
  #fails = false

  constructor(parts: Parts) {
    this.#parts = parts
    this.#held = new HeldAddress(parts.stateDirectory, parts.bundledTools, parts.log)
    this.#loop = new ControllerLoop(this.#begin())
  }

  apply(order: AddressOrder): void {
    this.#order = order
    this.#loop.wake()
  }

  async handOver(ask: () => void): Promise<void> {
    const order = this.#order
    ask()
    // There is nothing to hand over if this server does not hold the virtual IP or is the only server.
    if (
      this.#held.placed === null ||
      order === null ||
      typeof order.hold === 'string' ||
      order.hold.until === NEVER
    ) {
      return
    }
    const until = performance.now() + HAND_OVER_MS
    while (this.#held.placed !== null && performance.now() < until) await sleep(20)
    // Give the daemon time to tell the other servers that it has released the virtual IP. Otherwise they would have to
    // wait for its lease to expire before taking over the address.
    await sleep(FLUSH_MS)
  }

  async stop(keep: boolean): Promise<void> {
    this.#stopDuplicateChecks()
    this.#order = null
    await this.#loop.stop()
    await this.#held.leave()
    if (!keep) await this.#remove().catch(() => undefined)
  }

  async #begin(): Promise<Controller> {
    const left = this.#held.placed
    // An earlier daemon run may have left a virtual IP on the interface. Remove it if the plan no longer specifies it.
    if (left !== null && left.address !== this.#parts.expected) await this.#remove().catch(() => undefined)
    return { isCoalesced: true, reconcile: () => this.#pass().then(() => CHECK_MS) }
  }

  async #pass(): Promise<void> {
    const order = this.#order
    if (order === null) return
    try {
      await this.#reconcile(order)
    } catch (error) {
      const { address } = order
      const problems = [notSet(address ?? '', errorText(error))]
      this.#problems = problems
      this.#report({
        address,
        canHold: false,
        isSet: this.#mayBeSet(),
        done: this.#reported?.done ?? 0,
        problems,
      })
    }
  }

  /** Never throws, although listing the interfaces fails if the daemon is out of file descriptors. */
  #mayBeSet(): boolean {
    try {
      return this.#held.isOn
    } catch {
      return true
    }
  }

  async #reconcile({ address, hold: wanted, isNew, number }: AddressOrder): Promise<void> {
    const { placed } = this.#held
    if (placed !== null && placed.address !== address) await this.#remove()
    if (address === null) {
      return this.#report({ address, canHold: false, isSet: false, done: number, problems: [] })
    }
    const isStale = performance.now() - this.#checkedAt >= CHECK_MS && !isOn(address)
    if (this.#checkedAddress !== address || isStale) await this.#findInterface(address)
    if (wanted === 'no') await this.#remove()
    if (typeof wanted !== 'string') await this.#hold(address, isNew)
    const interfaces = networkInterfaces()
    const fits = this.#place.kind === 'card' && isInNetwork(this.#place.card, address, interfaces)
    this.#report({
      address,
      canHold: fits && !this.#conflicts.isKeptFree && !this.#fails,
      isSet: this.#held.placed !== null && isOn(this.#held.placed.address, interfaces),
      // The sequence number of the last completed request to release the virtual IP. Lease renewals do not update this
      // number, because each renewal would then trigger a status update.
      done: wanted === 'no' ? number : (this.#reported?.done ?? 0),
      problems: [...this.#problems, ...this.#conflicts.rivalProblems],
      ...(this.#isDhcp ? { isLeased: true } : {}),
    })
  }

  /** Finds the network interface whose subnet contains the address. */
  async #findInterface(address: string): Promise<void> {
    if (this.#checkedAddress !== address) this.#conflicts.forgetStranger()
    const before = this.#place
    const place = await placeOf(address)
    // Record the check only now. After a failed lookup, `#place` may still describe the previous address.
    this.#checkedAddress = address
    this.#checkedAt = performance.now()
    this.#fails = false
    this.#place = place
    if (place.kind === 'card' && (before.kind !== 'card' || before.card !== place.card)) {
      this.#isDhcp = await isLeased(place.card)
    }
    if (place.kind === 'none') {
      this.#problems = [outside(address, await divertingRoute(address).catch(() => null))]
    } else if (place.kind === 'own') {
      this.#problems = [ownAddress(address, place.card)]
    } else {
      this.#problems = this.#conflicts.strangerProblems
      if (place.isSet) this.#held.adopt({ address, card: place.card })
    }
  }

  async #hold(address: string, isFirst: boolean): Promise<void> {
    if (this.#place.kind !== 'card' || this.#conflicts.isKeptFree) return
    const { card } = this.#place
    // Check that no other machine uses the virtual IP before first assigning it. Check again if an IPv6 virtual IP has
    // disappeared, because the kernel deletes an address that fails duplicate address detection.
    const mayBeTaken = isFirst || (this.#held.placed !== null && isIPv6(address))
    if (mayBeTaken && !isOn(address) && (await this.#conflicts.isTaken(address, card))) {
      this.#problems = this.#conflicts.strangerProblems
      return
    }
    // Checking the LAN for an IP conflict takes time, during which this server's lease on the virtual IP may have been
    // renewed or ended. Read the desired state again.
    const order = this.#order
    if (order?.address !== address || typeof order.hold === 'string') return
    this.#problems = []
    const outcome = await this.#held.hold(address, card, order.hold.until)
    if (outcome.kind === 'unchanged') return
    this.#fails = outcome.kind === 'failed'
    if (outcome.kind === 'failed') this.#problems = [notSet(address, outcome.error)]
    else if (!outcome.isLate) this.#checkDuplicate()
  }

  async #remove(): Promise<void> {
    await this.#held.remove()
    this.#conflicts.forgetRival()
  }

  /**
   * Checks whether another machine also uses the virtual IP. If so, reports the conflict and announces the IP again.
   */
  #checkDuplicate(): void {
    this.#conflicts
      .checkForDuplicate(this.#held)
      .then((found) => {
        if (found === 'moved') return
        if (found === 'refused') this.#problems = this.#conflicts.strangerProblems
        this.#held.announce()
        this.#loop.wake()
      })
      .catch(() => undefined)
  }

  #report(facts: AddressFacts): void {
    if (isDeepStrictEqual(facts, this.#reported)) return
    this.#reported = facts
    this.#parts.onFacts(facts)
  }
}

/**
 * Whether the interface `card` has an address of its own besides the virtual IP (`shared`). Without one, as after
 * losing its DHCP lease, the machine has no route to the LAN and cannot answer clients of the virtual IP.
 */
const isInNetwork = (card: string, shared: string, interfaces: Interfaces): boolean =>
  (interfaces[card] ?? []).some(
    (own) =>
      own.address !== shared &&
      isIPv6(own.address) === isIPv6(shared) &&
      !(isIPv6(own.address) && own.scopeid !== 0),
  )
