/** The daemon's part on a machine with an encrypted disk: its bindings, its keys for others, and who could not start. */

import { hostname } from 'node:os'
import { errorText } from '../../core/base/error-text.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { Veto } from '../../core/membership/vetoes.ts'
import { memberOf, type Plan } from '../../core/plan/plan.ts'
import type { ClusterMember } from '../../core/status/report.ts'
import { backOffMs, ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { DedicatedCall } from '../../host/net/rpc/call.ts'
import { handleDedicated } from '../../host/net/rpc/call.ts'
import { isUnsupportedCall } from '../../host/net/rpc/dedicated.ts'
import type { DiskPlaces } from '../../host/os/encrypted-layout/paths.ts'
import { Binder, type BinderOptions } from './binder.ts'
import {
  type AskedMachine,
  CHECK_UNLOCK_SERVERS,
  type DiskReport,
  diskProblems,
  lockOutRefusal,
} from './core/lock-out.ts'
import { forgetsKey, isTang, type Surroundings } from './core/unlock-servers.ts'
import { OFFER, STATE } from './disk-requests.ts'
import { KeptKeys } from './tang-keys.ts'
import { unlockWithServers } from './unlock.ts'

/** A revocation takes effect within this time. */
const WATCH_MS = 2_000
/** After a change, keepers are looked for and reports fetched this soon, and then ever more seldom. */
const SOON_MS = 5_000
const SELDOM_MS = 60_000
const BEFORE_REBOOT_MS = 60_000

export interface EncryptedDiskOptions
  extends Pick<BinderOptions, 'places' | 'tang'>,
    Pick<FeatureContext, 'self' | 'members' | 'send' | 'clock' | 'log'> {
  plan(): Plan | null
}

export class EncryptedDisk {
  readonly #options: EncryptedDiskOptions
  readonly #stopping = new AbortController()
  readonly #binder: Binder
  readonly #keys: KeptKeys
  readonly #loops: readonly ControllerLoop[]
  #reports: readonly AskedMachine[] = []
  /** Members that are not encrypted. */
  readonly #plain = new Set<string>()
  readonly #faults = new Map<string, string>()

  constructor(options: EncryptedDiskOptions) {
    this.#options = options
    this.#keys = new KeptKeys(options.places)
    this.#binder = new Binder({
      ...options,
      surroundings: () => this.#surroundings(),
      askOffer: (id) => this.#ask(id, OFFER, {}),
      signal: this.#stopping.signal,
    })
    let [seen, passes, polls] = ['', 0, 0]
    const binding = this.#loop('bind its disk', async () => {
      await this.#binder.reconcile()
      return backOffMs(++passes, SOON_MS, SELDOM_MS)
    })
    const polling = this.#loop('ask the other disks', async () => {
      const isServer = this.#self()?.role === 'server'
      const owners = new Set(this.#keys.owners())
      const asked = this.#surroundings().others.filter(
        (one) => isServer || one.isServer || owners.has(one.id),
      )
      this.#reports = await this.#askAll(asked, false)
      return backOffMs(++polls, SOON_MS, SELDOM_MS)
    })
    const watching = this.#loop('delete its key for a revoked disk', async () => {
      const around = this.#surroundings()
      const now = JSON.stringify([
        around.others.map(({ id, isAlive, isServer }) => [id, isAlive, isServer]),
        around.departed,
      ])
      if (now !== seen) {
        ;[seen, passes, polls] = [now, 0, 0]
        binding.wake()
        polling.wake()
      }
      for (const owner of this.#keys.owners().filter((each) => forgetsKey(around, each))) {
        await this.#keys.forget(owner)
        options.log('info', 'disk.key-deleted', { peer: owner })
      }
      return WATCH_MS
    })
    this.#loops = [binding, polling, watching]
  }

  readonly peerCalls = [
    handleDedicated(OFFER, (_request, _signal, from) => this.#keys.offerFor(from)),
    handleDedicated(STATE, ({ withKeys }) => this.#state(withKeys)),
  ]

  get report(): DiskReport | null {
    return this.#binder.report
  }

  problems(): HostProblem[] {
    const plan = this.#options.plan()
    const alive = new Set([
      this.#options.self,
      ...this.#reports.flatMap(({ id, keeps }) => (keeps === null ? [] : id)),
    ])
    const own = {
      name: (plan && memberOf(plan, this.#options.self)?.name) ?? hostname(),
      report: this.#binder.report,
    }
    return [
      ...[own, ...this.#reports].flatMap(({ name, report }) =>
        report === null ? [] : diskProblems(name, report, alive),
      ),
      ...[...this.#faults].slice(0, 1).map(
        ([work, why]): HostProblem => ({
          code: 'disk.keys-failed',
          severity: 'error',
          message: `this machine cannot ${work}: ${why}`,
          hint: 'look for errors of its disk in `dmesg`; muster tries again',
        }),
      ),
    ]
  }

  /** Null if the rest can do without this member. */
  async departureVeto(id: string): Promise<Veto | null> {
    const { self, plan } = this.#options
    const others = await this.#askAll(this.#surroundings().others, true)
    const all = [{ id: self, name: this.#self()?.name ?? hostname(), ...this.#state(true) }, ...others]
    const act = plan()?.act
    const leaver = all.find((one) => one.id === id)
    const rest = all.filter((one) => one !== leaver && !(act?.kind === 'remove' && act.node === one.id))
    return leaver === undefined ? null : lockOutRefusal(leaver, rest)
  }

  /** What still opens the disk of a machine that was just revoked. */
  afterRevocation(id: string): string | null {
    if (this.#binder.report?.keepers.some(isTang))
      return 'your tang servers open its disk until you replace their keys (docs/encryption.md)'
    const silent = this.#surroundings().others.filter((one) => !one.isAlive && one.id !== id)
    if (silent.length === 0) return null
    return `${joinNames(silent.map(({ name }) => name))} may still open its disk, until back in the cluster`
  }

  async stop(): Promise<void> {
    this.#stopping.abort()
    await Promise.all(this.#loops.map((loop) => loop.stop()))
  }

  #loop(work: string, pass: () => Promise<number>): ControllerLoop {
    return new ControllerLoop({
      isCoalesced: true,
      reconcile: async () => {
        const restMs = await pass()
        this.#faults.delete(work)
        return restMs
      },
      onError: (error, failures) => {
        this.#faults.set(work, errorText(error))
        return backOffMs(failures, SOON_MS, SELDOM_MS)
      },
    })
  }

  #self(): ClusterMember | undefined {
    return this.#options.members().find(({ id }) => id === this.#options.self)
  }

  #surroundings(): Omit<Surroundings, 'tang'> {
    const { self, plan, members } = this.#options
    const others = (this.#self() ? members() : [])
      .filter(({ id }) => id !== self)
      .map(({ id, name, role, alive, rttMs = Number.MAX_SAFE_INTEGER }) => {
        return { id, name, isServer: role === 'server', isAlive: alive, rttMs, isPlain: this.#plain.has(id) }
      })
    return { self, others, departed: plan()?.departed ?? [] }
  }

  #state(withKeys: boolean): { report: DiskReport | null; keeps: string[] } {
    return { report: this.#binder.report, keeps: withKeys ? this.#keys.owners() : [] }
  }

  #askAll(members: Surroundings['others'], withKeys: boolean): Promise<AskedMachine[]> {
    const asked = members.map(async ({ id, name, isAlive }) => {
      const state = isAlive ? await this.#ask(id, STATE, { withKeys }).catch(() => null) : null
      return { id, name, report: null, keeps: null, ...state }
    })
    return Promise.all(asked)
  }

  async #ask<Q, A>(id: string, call: DedicatedCall<Q, A>, request: Q): Promise<A> {
    try {
      const answer = await this.#options.send(id, call, request, this.#stopping.signal)
      this.#plain.delete(id)
      return answer
    } catch (error) {
      if (!isUnsupportedCall(error)) throw error
      this.#plain.add(id)
      throw new Error('its own disk is not encrypted')
    }
  }
}

/** Objects to a reboot unless an unlock server unlocks this disk now. */
export async function rebootVeto(places: DiskPlaces, signal: AbortSignal): Promise<Veto | null> {
  const timeout = AbortSignal.timeout(BEFORE_REBOOT_MS)
  if (await unlockWithServers(places, null, AbortSignal.any([signal, timeout]))) return null
  return { message: 'no keeper would open its disk after a reboot', hint: CHECK_UNLOCK_SERVERS }
}
