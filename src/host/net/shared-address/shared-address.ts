/** Holds the shared address on a network card while the core's lease lasts (core/shared-address/lease.ts). */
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
import { AddressConflicts } from './address-conflicts.ts'
import { HeldAddress, isOn } from './held-address.ts'
import { type AddressPlace, isLeased, placeOf } from './network-interface.ts'
import { notSet, outside, ownAddress } from './problems.ts'

const LOOK_MS = 10_000
/** How long a daemon that ends waits for another server to take the address. */
const HAND_OVER_MS = 1_500
const FAREWELL_MS = 250
/** Each look ends with an announcement, for a router that was away when the address moved. */
const RIVAL_LOOK_MS = 30_000

interface Parts {
  readonly stateDirectory: string
  /** The address in the plan on disk, or null. */
  readonly expected: string | null
  readonly log: WriteLog
  readonly onFacts: (facts: AddressFacts) => void
}

export interface SharedAddress {
  apply(order: AddressOrder): void
  /** Waits for another server to take the address. @param ask tells the core */
  handOver(ask: () => void): Promise<void>
  /** @param keep leaves the address until its lease ends */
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
  readonly #endRivalLooks = pollEvery(RIVAL_LOOK_MS, () => this.#watchForRival())
  #order: AddressOrder | null = null
  #told: AddressFacts | null = null
  #place: AddressPlace = { kind: 'none' }
  #problems: readonly HostProblem[] = []
  #lookedAt = Number.NEGATIVE_INFINITY
  #lookedFor: string | null = null
  /** The card's own address comes from DHCP. */
  #isDhcp = false
  /** `ip` failed to set the address. This server offers to hold it again after the next look. */
  #fails = false

  constructor(parts: Parts) {
    this.#parts = parts
    this.#held = new HeldAddress(parts.stateDirectory, parts.log)
    this.#loop = new ControllerLoop(this.#begin())
  }

  apply(order: AddressOrder): void {
    this.#order = order
    this.#loop.wake()
  }

  async handOver(ask: () => void): Promise<void> {
    const order = this.#order
    // The only server has nobody to take it.
    if (
      this.#held.placed === null ||
      order === null ||
      typeof order.hold === 'string' ||
      order.hold.until === NEVER
    )
      return
    ask()
    const until = performance.now() + HAND_OVER_MS
    while (this.#held.placed !== null && performance.now() < until) await sleep(20)
    // The connections end next. Who has not heard by then would keep the address free for seconds.
    await sleep(FAREWELL_MS)
  }

  async stop(keep: boolean): Promise<void> {
    this.#endRivalLooks()
    this.#order = null
    await this.#loop.stop()
    await this.#held.leave()
    if (!keep) await this.#remove().catch(() => undefined)
  }

  async #begin(): Promise<Controller> {
    const left = this.#held.placed
    // The plan's address changed while no daemon ran.
    if (left !== null && left.address !== this.#parts.expected) await this.#remove().catch(() => undefined)
    return { isCoalesced: true, reconcile: () => this.#pass().then(() => LOOK_MS) }
  }

  async #pass(): Promise<void> {
    const order = this.#order
    if (order === null) return
    try {
      await this.#carryOut(order)
    } catch (error) {
      const { address } = order
      const problems = [notSet(address ?? '', errorText(error))]
      this.#problems = problems
      this.#report({ address, canHold: false, isSet: this.#held.isOn, done: this.#told?.done ?? 0, problems })
    }
  }

  async #carryOut({ address, hold: wanted, isNew, number }: AddressOrder): Promise<void> {
    const { placed } = this.#held
    if (placed !== null && placed.address !== address) await this.#remove()
    if (address === null)
      return this.#report({ address, canHold: false, isSet: false, done: number, problems: [] })
    const isStale = performance.now() - this.#lookedAt >= LOOK_MS && !isOn(address)
    if (this.#lookedFor !== address || isStale) await this.#look(address)
    if (wanted === 'no') await this.#remove()
    if (typeof wanted !== 'string') await this.#hold(address, isNew)
    const fits = this.#place.kind === 'card' && isInNetwork(this.#place.card, address)
    this.#report({
      address,
      canHold: fits && !this.#conflicts.isKeptFree && !this.#fails,
      isSet: this.#held.isOn,
      // Renewals are no news.
      done: wanted === 'no' ? number : (this.#told?.done ?? 0),
      problems: [...this.#problems, ...this.#conflicts.rivalProblems],
      ...(this.#isDhcp ? { isLeased: true } : {}),
    })
  }

  /** Finds the card whose network has the address. */
  async #look(address: string): Promise<void> {
    if (this.#lookedFor !== address) this.#conflicts.forgetStranger()
    this.#lookedFor = address
    this.#lookedAt = performance.now()
    this.#fails = false
    const before = this.#place
    const place = await placeOf(address)
    this.#place = place
    if (place.kind === 'card' && (before.kind !== 'card' || before.card !== place.card))
      this.#isDhcp = await isLeased(place.card)
    if (place.kind === 'none') this.#problems = [outside(address)]
    else if (place.kind === 'own') this.#problems = [ownAddress(address, place.card)]
    else {
      this.#problems = this.#conflicts.strangerProblems
      if (place.isSet) this.#held.adopt({ address, card: place.card })
    }
  }

  async #hold(address: string, isFirst: boolean): Promise<void> {
    if (this.#place.kind !== 'card' || this.#conflicts.isKeptFree) return
    const { card } = this.#place
    // The kernel deletes an IPv6 address that fails duplicate address detection.
    const mayBeTaken = isFirst || (this.#held.placed !== null && isIPv6(address))
    if (mayBeTaken && !isOn(address) && (await this.#conflicts.isTaken(address, card))) {
      this.#problems = this.#conflicts.strangerProblems
      return
    }
    // The lease may have been renewed or ended while this machine looked.
    const order = this.#order
    if (order?.address !== address || typeof order.hold === 'string') return
    this.#problems = []
    const outcome = await this.#held.hold(address, card, order.hold.until)
    if (outcome.kind === 'unchanged') return
    this.#fails = outcome.kind === 'failed'
    if (outcome.kind === 'failed') this.#problems = [notSet(address, outcome.fault)]
    else if (!outcome.isLate) this.#watchForRival()
  }

  async #remove(): Promise<void> {
    await this.#held.remove()
    this.#conflicts.forgetRival()
  }

  /** Nobody can be kept from using the address, but this server can report it and announce itself again. */
  #watchForRival(): void {
    this.#conflicts
      .lookForRival(this.#held)
      .then((found) => {
        if (found === 'moved') return
        if (found === 'refused') this.#problems = this.#conflicts.strangerProblems
        this.#held.announce()
        this.#loop.wake()
      })
      .catch(() => undefined)
  }

  #report(facts: AddressFacts): void {
    if (isDeepStrictEqual(facts, this.#told)) return
    this.#told = facts
    this.#parts.onFacts(facts)
  }
}

/**
 * Whether the machine has an address of its own on the card. When DHCP takes that back, the shared one stays on
 * the card, but no answer finds its way to the LAN.
 */
const isInNetwork = (card: string, shared: string): boolean =>
  (networkInterfaces()[card] ?? []).some(
    (own) =>
      own.address !== shared &&
      isIPv6(own.address) === isIPv6(shared) &&
      !(isIPv6(own.address) && own.scopeid !== 0),
  )
