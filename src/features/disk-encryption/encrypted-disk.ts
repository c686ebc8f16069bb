/** Keeps this machine's disk bound to unlock servers, holds Tang keys for other members, and reports disk problems. */

import { hostname } from 'node:os'
import { backOffMs } from '../../core/base/back-off.ts'
import { errorText } from '../../core/base/error-text.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { Veto } from '../../core/membership/vetoes.ts'
import { memberOf, type Plan } from '../../core/plan/plan.ts'
import type { ClusterMember } from '../../core/status/report.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { DedicatedCall } from '../../host/net/rpc/call.ts'
import { handleDedicated } from '../../host/net/rpc/call.ts'
import { isUnsupportedCall } from '../../host/net/rpc/dedicated.ts'
import type { DiskPlaces } from '../../host/os/encrypted-layout/paths.ts'
import { Binder, type BinderOptions } from './binder.ts'
import {
  CHECK_UNLOCK_SERVERS,
  type DiskReport,
  diskProblems,
  lockOutRefusal,
  type MemberDisk,
} from './core/lock-out.ts'
import { type ClusterView, forgetsKey, isTang } from './core/unlock-servers.ts'
import { OFFER, STATE } from './disk-requests.ts'
import { TangKeys } from './tang-keys.ts'
import { unlockWithServers } from './unlock.ts'

/** How often the membership is checked for changes. A revoked machine's key is deleted within this time. */
const WATCH_MS = 2_000
/**
 * The interval between checks of the disk's unlock servers after a membership change. It doubles after each check, up
 * to the maximum.
 */
const INTERVAL_MIN_MS = 5_000
const INTERVAL_MAX_MS = 60_000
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
  readonly #keys: TangKeys
  readonly #loops: readonly ControllerLoop[]
  #reports: readonly MemberDisk[] = []
  /** The IDs of the members whose disks are not encrypted. */
  readonly #unencrypted = new Set<string>()
  readonly #errors = new Map<string, string>()

  constructor(options: EncryptedDiskOptions) {
    this.#options = options
    this.#keys = new TangKeys(options.places)
    this.#binder = new Binder({
      ...options,
      clusterView: () => this.#clusterView(),
      askOffer: (id) => this.#ask(id, OFFER, {}),
      signal: this.#stopping.signal,
    })
    let seen = ''
    let passes = 0
    let polls = 0
    const binding = this.#loop('bind its disk to unlock servers', async () => {
      await this.#binder.reconcile()
      return backOffMs(++passes, INTERVAL_MIN_MS, INTERVAL_MAX_MS)
    })
    const polling = this.#loop('check the disks of other members', async () => {
      const isServer = this.#self()?.role === 'server'
      const owners = new Set(this.#keys.owners())
      const asked = this.#clusterView().others.filter((one) => isServer || one.isServer || owners.has(one.id))
      this.#reports = await this.#askAll(asked, false)
      return backOffMs(++polls, INTERVAL_MIN_MS, INTERVAL_MAX_MS)
    })
    const watching = this.#loop('delete its key for a revoked disk', async () => {
      const view = this.#clusterView()
      const now = JSON.stringify([
        view.others.map(({ id, isAlive, isServer }) => [id, isAlive, isServer]),
        view.departed,
      ])
      if (now !== seen) {
        ;[seen, passes, polls] = [now, 0, 0]
        binding.wake()
        polling.wake()
      }
      for (const owner of this.#keys.owners().filter((each) => forgetsKey(view, each))) {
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
      ...[...this.#errors].slice(0, 1).map(
        ([work, why]): HostProblem => ({
          code: 'disk.keys-failed',
          severity: 'error',
          message: `this machine cannot ${work}: ${why}`,
          hint: 'check `dmesg` for disk errors; muster retries automatically',
        }),
      ),
    ]
  }

  /**
   * Refuses to let a member leave if another member could then not unlock its disk. Unreachable
   * members may always leave.
   */
  async departureVeto(id: string): Promise<Veto | null> {
    const { self, plan, members } = this.#options
    const others = await this.#askAll(this.#clusterView().others, true)
    const all = [{ id: self, name: this.#self()?.name ?? hostname(), ...this.#state(true) }, ...others]
    // Read the disruption lock and the member list only now, because they may have changed during the RPCs above.
    const act = plan()?.act
    const current = new Map<string, boolean>(members().map((one) => [one.id, one.alive]))
    const leaver = all.find((one) => one.id === id)
    if (leaver?.keeps === null && current.get(id) && !this.#unencrypted.has(id)) {
      return {
        isUnknown: true,
        message: `${leaver.name} did not report which encrypted disks depend on it to be unlocked at boot`,
        hint: 'try again',
      }
    }
    const rest = all.filter(
      (one) => one !== leaver && current.has(one.id) && !(act?.kind === 'remove' && act.node === one.id),
    )
    return leaver === undefined ? null : lockOutRefusal(leaver, rest)
  }

  /** Returns a warning about the unlock servers that can still unlock the disk of a just-revoked machine, or null. */
  afterRevocation(id: string): string | null {
    if (this.#binder.report?.keepers.some(isTang)) {
      return 'your Tang servers can still unlock its disk until you rotate their keys (docs/encryption.md)'
    }
    const unreachable = this.#clusterView().others.filter((one) => !one.isAlive && one.id !== id)
    if (unreachable.length === 0) return null
    return `${joinNames(unreachable.map(({ name }) => name))} may still unlock its disk until reconnected to the cluster`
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
        this.#errors.delete(work)
        return restMs
      },
      onError: (error, failures) => {
        this.#errors.set(work, errorText(error))
        return backOffMs(failures, INTERVAL_MIN_MS, INTERVAL_MAX_MS)
      },
    })
  }

  #self(): ClusterMember | undefined {
    return this.#options.members().find(({ id }) => id === this.#options.self)
  }

  #clusterView(): Omit<ClusterView, 'tang'> {
    const { self, plan, members } = this.#options
    const others = (this.#self() ? members() : [])
      .filter(({ id }) => id !== self)
      .map(({ id, name, role, alive, rttMs = Number.MAX_SAFE_INTEGER }) => {
        return {
          id,
          name,
          isServer: role === 'server',
          isAlive: alive,
          rttMs,
          isUnencrypted: this.#unencrypted.has(id),
        }
      })
    return { self, others, departed: plan()?.departed ?? [] }
  }

  #state(withKeys: boolean): { report: DiskReport | null; keeps: string[] } {
    return { report: this.#binder.report, keeps: withKeys ? this.#keys.owners() : [] }
  }

  #askAll(members: ClusterView['others'], withKeys: boolean): Promise<MemberDisk[]> {
    const asked = members.map(async ({ id, name, isAlive }) => {
      const state = isAlive ? await this.#ask(id, STATE, { withKeys }).catch(() => null) : null
      return { id, name, report: null, keeps: null, ...state }
    })
    return Promise.all(asked)
  }

  async #ask<Q, A>(id: string, call: DedicatedCall<Q, A>, request: Q): Promise<A> {
    try {
      const answer = await this.#options.send(id, call, request, this.#stopping.signal)
      this.#unencrypted.delete(id)
      return answer
    } catch (error) {
      if (!isUnsupportedCall(error)) throw error
      this.#unencrypted.add(id)
      throw new Error('an unencrypted machine cannot be an unlock server')
    }
  }
}

/** Vetoes a reboot unless a test unlock of this machine's disk succeeds now. */
export async function rebootVeto(places: DiskPlaces, signal: AbortSignal): Promise<Veto | null> {
  const timeout = AbortSignal.timeout(BEFORE_REBOOT_MS)
  if (await unlockWithServers(places, null, AbortSignal.any([signal, timeout]))) return null
  return {
    message:
      'this machine would not boot again, because no unlock server could unlock its encrypted disk in a test',
    hint: CHECK_UNLOCK_SERVERS,
  }
}
