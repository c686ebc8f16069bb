/** Holds the shared address on a network card while the core's lease lasts (core/shared-address/lease.ts). */
import { readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { NEVER } from '../../../core/base/step.ts'
import type { AddressFacts, AddressOrder } from '../../../core/plan/orders.ts'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { pollEvery } from '../../base/shared-timer.ts'
import {
  type AddressPlace,
  announce,
  answererOf,
  isLeased,
  isRefused,
  placeOf,
  Renewals,
  removeAddress,
  rivalOf,
  setAddress,
} from './network-card.ts'
import { contested, notSet, outside, ownAddress, taken } from './problems.ts'

const LOOK_MS = 10_000
/** Repeats the announcement: a broadcast may be lost. */
const AGAIN_MS = [1_000, 2_000, 4_000, 8_000] as const
/** For another server to take the address before this daemon ends. */
const HAND_OVER_MS = 1_500
const FAREWELL_MS = 250

/** For a machine outside the cluster to give the address up. */
const STRANGER_MS = 30_000
/** Each look ends with an announcement, for a router that was away when the address moved. */
const RIVAL_LOOK_MS = 30_000
/** The kernel removes several at a time, up to this late. */
const KERNEL_MS = 250

interface Stranger {
  /** Until then this machine does not try to take the address. */
  readonly freeUntil: number
  /** Until then the problem is reported. The next try renews it. */
  readonly until: number
  readonly problems: readonly HostProblem[]
}

const NOBODY: Stranger = { freeUntil: 0, until: 0, problems: [] }

interface Parts {
  readonly stateDirectory: string
  /** By the plan on disk, or null. */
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

export function startSharedAddress({ stateDirectory, expected, log, onFacts }: Parts): SharedAddress {
  let order: AddressOrder | null = null
  let told: AddressFacts | null = null
  let set: { readonly address: string; readonly card: string } | null = null
  let place: AddressPlace = { kind: 'none' }
  let problems: readonly HostProblem[] = []
  let lookedAt = Number.NEGATIVE_INFINITY
  let lookedFor: string | null = null
  /** The card's own address comes from DHCP. */
  let isDhcp = false
  /** `ip` failed; retried after the next look. */
  let fails = false
  /** Has the address outside the cluster; retried after a while. */
  let stranger = NOBODY
  const isKeptFree = (): boolean => performance.now() < stranger.freeUntil
  /** Another machine has the address as well. */
  let contest: readonly HostProblem[] = []
  let working: Promise<void> | null = null
  const kept = keptFile(stateDirectory)
  const timers = new Set<NodeJS.Timeout>()
  const renewals = new Renewals()

  const remove = async (): Promise<void> => {
    for (const timer of timers) clearTimeout(timer)
    timers.clear()
    await renewals.stop()
    if (set !== null) await removeAddress(set.address, set.card)
    set = null
    contest = []
    await kept.forget()
  }

  const keepFree = (address: string, mac: string | null): void => {
    const now = performance.now()
    const until = now + 2 * STRANGER_MS
    stranger = { freeUntil: now + STRANGER_MS, until, problems: [taken(address, mac)] }
    problems = stranger.problems
  }

  const announceIfHeld = (): void => {
    if (set !== null && isOn(set.address)) announce(set.address, set.card).catch(() => undefined)
  }

  /** Nobody can be kept from using the address, but this server can report it and announce itself again. */
  const lookForRival = async (): Promise<void> => {
    const mine = set
    if (mine === null) return
    const { address, card } = mine
    const [isNotOurs, rival] = [await isRefused(address, card), await rivalOf(address, card)]
    if (set !== mine) return
    if (isNotOurs) keepFree(address, null)
    contest = rival === null ? [] : [contested(address, rival)]
    announceIfHeld()
    begin()
  }
  const watchForRival = (): void => void lookForRival().catch(() => undefined)

  const look = async (address: string): Promise<void> => {
    if (lookedFor !== address) stranger = NOBODY
    lookedFor = address
    lookedAt = performance.now()
    fails = false
    const before = place
    place = await placeOf(address)
    if (place.kind === 'card' && (before.kind !== 'card' || before.card !== place.card))
      isDhcp = await isLeased(place.card)
    if (place.kind === 'none') problems = [outside(address)]
    else if (place.kind === 'own') problems = [ownAddress(address, place.card)]
    else {
      problems = lookedAt < stranger.until ? stranger.problems : []
      // From an earlier run.
      if (place.isSet) set ??= { address, card: place.card }
    }
  }

  const hold = async (address: string, isFirst: boolean): Promise<void> => {
    if (place.kind !== 'card' || isKeptFree()) return
    const { card } = place
    // The kernel deletes an IPv6 address that fails duplicate address detection.
    const mayBeTaken = isFirst || (set !== null && isIPv6(address))
    const mac = mayBeTaken && !isOn(address) ? await answererOf(address, card) : null
    if (mac !== null) {
      keepFree(address, mac)
      return
    }
    // The lease was renewed while this machine looked.
    if (order?.address !== address || typeof order.hold === 'string') return
    const { until } = order.hold
    problems = []
    const leftMs = until - KERNEL_MS - performance.now()
    const seconds = until === NEVER ? 'forever' : Math.floor(leftMs / 1_000)
    if (seconds === 'forever') await kept.note({ address, card })
    else if (seconds < 1) return
    if (set !== null && isOn(address)) {
      renewals.renew(address, card, seconds)
      return
    }
    const fault = await setAddress(address, card, seconds)
    fails = fault !== null
    if (fault !== null) {
      problems = [notSet(address, fault)]
      return
    }
    set = { address, card }
    log('info', 'address.set', { address, card })
    // The daemon was frozen, and the neighbours know a newer holder.
    if (performance.now() >= until) return
    announceIfHeld()
    watchForRival()
    for (const ms of AGAIN_MS) {
      const timer = setTimeout(() => {
        timers.delete(timer)
        announceIfHeld()
      }, ms).unref()
      timers.add(timer)
    }
  }

  const carryOut = async ({ address, hold: wanted, isNew, number }: AddressOrder): Promise<void> => {
    if (set !== null && set.address !== address) await remove()
    if (address === null) return report({ address, canHold: false, isSet: false, done: number, problems: [] })
    const isStale = performance.now() - lookedAt >= LOOK_MS && !isOn(address)
    if (lookedFor !== address || isStale) await look(address)
    if (wanted === 'no') await remove()
    if (typeof wanted !== 'string') await hold(address, isNew)
    const canHold = place.kind === 'card' && isInNetwork(place.card, address) && !isKeptFree() && !fails
    // Renewals are no news.
    const done = wanted === 'no' ? number : (told?.done ?? 0)
    report({
      address,
      canHold,
      isSet: set !== null && isOn(address),
      done,
      problems: [...problems, ...contest],
      ...(isDhcp ? { isLeased: true } : {}),
    })
  }

  const report = (facts: AddressFacts): void => {
    if (isDeepStrictEqual(facts, told)) return
    told = facts
    onFacts(facts)
  }

  const work = async (): Promise<void> => {
    let done: AddressOrder | null = null
    while (order !== null && order !== done) {
      const next: AddressOrder = order
      try {
        await carryOut(next)
      } catch (error) {
        problems = [notSet(next.address ?? '', errorText(error))]
        const isSet = set !== null && isOn(set.address)
        report({ address: next.address, canHold: false, isSet, done: told?.done ?? 0, problems })
      }
      done = next
    }
    working = null
  }

  const begin = (): void => {
    working ??= work()
  }

  const left = kept.read()
  if (left !== null) set = left
  // The plan's address changed while no daemon ran.
  if (left !== null && left.address !== expected)
    working = remove()
      .catch(() => undefined)
      .then(work)
  const looks = [
    pollEvery(LOOK_MS, () => {
      if (order?.address != null) begin()
    }),
    pollEvery(RIVAL_LOOK_MS, watchForRival),
  ]

  return {
    apply: (next) => {
      order = next
      begin()
    },
    handOver: async (ask) => {
      // The only server has nobody to take it.
      if (set === null || order === null || typeof order.hold === 'string' || order.hold.until === NEVER)
        return
      ask()
      const until = performance.now() + HAND_OVER_MS
      while (set !== null && performance.now() < until) await sleep(20)
      // The connections end next. Who has not heard by then would keep the address free for seconds.
      await sleep(FAREWELL_MS)
    },
    stop: async (keep) => {
      for (const end of looks) end()
      order = null
      await working
      for (const timer of timers) clearTimeout(timer)
      await renewals.stop()
      if (!keep) await remove().catch(() => undefined)
    },
  }
}

/** Removes what a cluster's only server keeps while no daemon runs. @returns the address, or null */
export async function removeKeptAddress(stateDirectory: string): Promise<string | null> {
  const kept = keptFile(stateDirectory).read()
  if (kept !== null) await removeAddress(kept.address, kept.card)
  return kept?.address ?? null
}

/** A card without a cable has none. */
const isOn = (address: string): boolean =>
  Object.values(networkInterfaces()).some((list) => list?.some((each) => each.address === address))
/**
 * By the machine's own address there. When DHCP takes that back, the shared one stays on the card, but no answer
 * finds its way to the LAN.
 */
const isInNetwork = (card: string, shared: string): boolean =>
  (networkInterfaces()[card] ?? []).some(
    (own) =>
      own.address !== shared &&
      isIPv6(own.address) === isIPv6(shared) &&
      !(isIPv6(own.address) && own.scopeid !== 0),
  )

const keptSchema = z.strictObject({ address: z.string(), card: z.string() })

/** Remembers an address that never expires, for the next run to remove. */
function keptFile(directory: string) {
  const path = join(directory, 'address.json')
  const read = (): z.infer<typeof keptSchema> | null => {
    try {
      return keptSchema.parse(JSON.parse(readFileSync(path, 'utf8')))
    } catch {
      return null
    }
  }
  let known = read()
  return {
    read: () => known,
    note: async (next: z.infer<typeof keptSchema>): Promise<void> => {
      if (isDeepStrictEqual(known, next)) return
      await writeDurably(path, JSON.stringify(next))
      known = next
    },
    forget: async (): Promise<void> => {
      if (known === null) return
      await rm(path, { force: true })
      known = null
    },
  }
}
