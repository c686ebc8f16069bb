/** Sets the shared address on a network card for the time of a lease, renews it, announces it and removes it. */
import { networkInterfaces } from 'node:os'
import { NEVER } from '../../../core/base/step.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { keptFile, type PlacedAddress } from './kept-address.ts'
import { announce, Renewals, removeAddress, setAddress } from './network-interface.ts'

/** When the announcement is repeated, because a broadcast may be lost. */
const AGAIN_MS = [1_000, 2_000, 4_000, 8_000] as const
/** The kernel removes expired addresses several at a time, up to this late. */
const KERNEL_MS = 250

type Outcome =
  /** The address was on the card already, or too little of the lease is left to set it. */
  | { readonly kind: 'unchanged' }
  /** `isLate`: the lease ended meanwhile, so the address was not announced. */
  | { readonly kind: 'set'; readonly isLate: boolean }
  | { readonly kind: 'failed'; readonly fault: string }

export class HeldAddress {
  readonly #log: WriteLog
  readonly #kept: ReturnType<typeof keptFile>
  readonly #renewals = new Renewals()
  #announcements: NodeJS.Timeout[] = []
  #placed: PlacedAddress | null

  constructor(stateDirectory: string, log: WriteLog) {
    this.#log = log
    this.#kept = keptFile(stateDirectory)
    this.#placed = this.#kept.read()
  }

  /** What this daemon or an earlier one has set. The kernel may have removed it since. */
  get placed(): PlacedAddress | null {
    return this.#placed
  }

  get isOn(): boolean {
    return this.#placed !== null && isOn(this.#placed.address)
  }

  /** Takes over an address that an earlier run left on the card. */
  adopt(found: PlacedAddress): void {
    this.#placed ??= found
  }

  /** @param until the lease's end, in monotonic milliseconds */
  async hold(address: string, card: string, until: number): Promise<Outcome> {
    const leftMs = until - KERNEL_MS - performance.now()
    const seconds = until === NEVER ? 'forever' : Math.floor(leftMs / 1_000)
    if (seconds === 'forever') await this.#kept.note({ address, card })
    else if (seconds < 1) return { kind: 'unchanged' }
    if (this.isOn) {
      this.#renewals.renew(address, card, seconds)
      return { kind: 'unchanged' }
    }
    const fault = await setAddress(address, card, seconds)
    if (fault !== null) return { kind: 'failed', fault }
    this.#placed = { address, card }
    this.#log('info', 'address.set', { address, card })
    // The daemon was frozen, and the neighbours know a newer holder.
    if (performance.now() >= until) return { kind: 'set', isLate: true }
    this.announce()
    this.#endAnnouncements()
    this.#announcements = AGAIN_MS.map((ms) => setTimeout(() => this.announce(), ms).unref())
    return { kind: 'set', isLate: false }
  }

  announce(): void {
    if (this.#placed !== null && this.isOn)
      announce(this.#placed.address, this.#placed.card).catch(() => undefined)
  }

  async remove(): Promise<void> {
    await this.leave()
    if (this.#placed !== null) await removeAddress(this.#placed.address, this.#placed.card)
    this.#placed = null
    await this.#kept.forget()
  }

  /** The address stays on the card until its lease ends. */
  async leave(): Promise<void> {
    this.#endAnnouncements()
    await this.#renewals.stop()
  }

  #endAnnouncements(): void {
    for (const timer of this.#announcements.splice(0)) clearTimeout(timer)
  }
}

/** Whether a card of this machine has the address. A card without a cable has none. */
export const isOn = (address: string): boolean =>
  Object.values(networkInterfaces()).some((list) => list?.some((each) => each.address === address))
