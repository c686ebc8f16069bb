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
import type { EncryptedDiskPaths } from '../../host/os/encrypted-layout/paths.ts'
import { Binder, type BinderOptions } from './binder.ts'
import {
  CHECK_UNLOCK_SERVERS_HINT,
  type DiskReport,
  diskProblems,
  lockOutRefusal,
  type MemberDisk,
} from './core/lock-out.ts'
import { type ClusterView, isTang, mustDeleteTangKey } from './core/unlock-servers.ts'
import { DISK_STATE_CALL, TANG_OFFER_CALL } from './disk-requests.ts'
import { TangKeys } from './tang-keys.ts'
import { unlockWithServers } from './unlock.ts'

/** How often the membership is checked for changes. A revoked machine's key is deleted within this time. */
const WATCH_INTERVAL_MS = 2_000
/**
 * The interval between checks of the disk's unlock servers after a membership change. It doubles after each check, up
 * to the maximum.
 */
const INTERVAL_MIN_MS = 5_000
const INTERVAL_MAX_MS = 60_000
const REBOOT_TEST_TIMEOUT_MS = 60_000

export interface EncryptedDiskOptions
  extends Pick<BinderOptions, 'paths' | 'tang'>,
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
  /** The last error of each loop that is failing, by the description of its task. */
  readonly #errors = new Map<string, string>()

  constructor(options: EncryptedDiskOptions) {
    this.#options = options
    this.#keys = new TangKeys(options.paths)
    this.#binder = new Binder({
      ...options,
      clusterView: () => this.#clusterView(),
      requestOffer: (id) => this.#call(id, TANG_OFFER_CALL, {}),
      signal: this.#stopping.signal,
    })

    let lastMembership = ''
    let bindPasses = 0
    let polls = 0

    const bindLoop = this.#startLoop('bind its disk to unlock servers', async () => {
      await this.#binder.reconcile()
      return backOffMs(++bindPasses, INTERVAL_MIN_MS, INTERVAL_MAX_MS)
    })

    const pollLoop = this.#startLoop('check the disks of other members', async () => {
      const isServer = this.#self()?.role === 'server'
      const owners = new Set(this.#keys.owners())
      const membersToQuery = this.#clusterView().otherMembers.filter(
        (member) => isServer || member.isServer || owners.has(member.id),
      )
      this.#reports = await this.#queryDisks(membersToQuery, /* withKeys */ false)
      return backOffMs(++polls, INTERVAL_MIN_MS, INTERVAL_MAX_MS)
    })

    const watchLoop = this.#startLoop('delete its key for a revoked disk', async () => {
      const view = this.#clusterView()
      const membership = JSON.stringify([
        view.otherMembers.map(({ id, isAlive, isServer }) => [id, isAlive, isServer]),
        view.departedMembers,
      ])
      if (membership !== lastMembership) {
        lastMembership = membership
        bindPasses = 0
        polls = 0
        bindLoop.wake()
        pollLoop.wake()
      }

      for (const owner of this.#keys.owners().filter((keyOwner) => mustDeleteTangKey(view, keyOwner))) {
        await this.#keys.deleteKeysOf(owner)
        options.log('info', 'disk.key-deleted', { peer: owner })
      }
      return WATCH_INTERVAL_MS
    })

    this.#loops = [bindLoop, pollLoop, watchLoop]
  }

  readonly peerCalls = [
    handleDedicated(TANG_OFFER_CALL, (_request, _signal, from) => this.#keys.offerFor(from)),
    handleDedicated(DISK_STATE_CALL, ({ withKeys }) => this.#state(withKeys)),
  ]

  get report(): DiskReport | null {
    return this.#binder.report
  }

  problems(): HostProblem[] {
    const plan = this.#options.plan()
    // A member whose `keeps` is null did not respond to the last poll.
    const alive = new Set([
      this.#options.self,
      ...this.#reports.flatMap(({ id, keeps }) => (keeps === null ? [] : id)),
    ])
    const localDisk = {
      name: (plan && memberOf(plan, this.#options.self)?.name) ?? hostname(),
      report: this.#binder.report,
    }

    return [
      ...[localDisk, ...this.#reports].flatMap(({ name, report }) =>
        report === null ? [] : diskProblems(name, report, alive),
      ),
      ...[...this.#errors].slice(0, 1).map(
        ([task, reason]): HostProblem => ({
          code: 'disk.keys-failed',
          message: `this machine cannot ${task}: ${reason}`,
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
    const otherMembers = await this.#queryDisks(this.#clusterView().otherMembers, true)
    const allDisks = [
      { id: self, name: this.#self()?.name ?? hostname(), ...this.#state(true) },
      ...otherMembers,
    ]

    // Read the disruption lock and the member list only now, because they may have changed during the RPCs above.
    const lock = plan()?.act
    const aliveById = new Map<string, boolean>(members().map((member) => [member.id, member.alive]))
    const departing = allDisks.find((member) => member.id === id)
    if (departing?.keeps === null && aliveById.get(id) && !this.#unencrypted.has(id)) {
      return {
        isUnknown: true,
        message: `${departing.name} did not report which encrypted disks depend on it to be unlocked at boot`,
        hint: 'try again',
      }
    }

    const remaining = allDisks.filter(
      (member) =>
        member !== departing &&
        aliveById.has(member.id) &&
        !(lock?.kind === 'remove' && lock.node === member.id),
    )
    return departing === undefined ? null : lockOutRefusal(departing, remaining)
  }

  /** Returns a warning about the unlock servers that can still unlock the disk of a just-revoked machine, or null. */
  afterRevocation(id: string): string | null {
    if (this.#binder.report?.keepers.some(isTang)) {
      return 'your Tang servers can still unlock its disk until you rotate their keys (docs/encryption.md)'
    }
    const unreachable = this.#clusterView().otherMembers.filter(
      (member) => !member.isAlive && member.id !== id,
    )
    if (unreachable.length === 0) return null
    return `${joinNames(unreachable.map(({ name }) => name))} may still unlock its disk until reconnected to the cluster`
  }

  async stop(): Promise<void> {
    this.#stopping.abort()
    await Promise.all(this.#loops.map((loop) => loop.stop()))
  }

  #startLoop(task: string, pass: () => Promise<number>): ControllerLoop {
    return new ControllerLoop({
      isCoalesced: true,
      reconcile: async () => {
        const delayMs = await pass()
        this.#errors.delete(task)
        return delayMs
      },
      onError: (error, failures) => {
        this.#errors.set(task, errorText(error))
        return backOffMs(failures, INTERVAL_MIN_MS, INTERVAL_MAX_MS)
      },
    })
  }

  #self(): ClusterMember | undefined {
    return this.#options.members().find(({ id }) => id === this.#options.self)
  }

  #clusterView(): Omit<ClusterView, 'tang'> {
    const { self, plan, members } = this.#options
    const otherMembers = (this.#self() ? members() : [])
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
    return { self, otherMembers, departedMembers: plan()?.departed ?? [] }
  }

  #state(withKeys: boolean): { report: DiskReport | null; keeps: string[] } {
    return { report: this.#binder.report, keeps: withKeys ? this.#keys.owners() : [] }
  }

  #queryDisks(members: ClusterView['otherMembers'], withKeys: boolean): Promise<MemberDisk[]> {
    const queries = members.map(async ({ id, name, isAlive }) => {
      const state = isAlive ? await this.#call(id, DISK_STATE_CALL, { withKeys }).catch(() => null) : null
      return { id, name, report: null, keeps: null, ...state }
    })
    return Promise.all(queries)
  }

  async #call<Q, A>(id: string, call: DedicatedCall<Q, A>, request: Q): Promise<A> {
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
export async function rebootVeto(paths: EncryptedDiskPaths, signal: AbortSignal): Promise<Veto | null> {
  const timeout = AbortSignal.timeout(REBOOT_TEST_TIMEOUT_MS)
  // Without a mapper name, the unlock is only a test.
  if (await unlockWithServers(paths, null, AbortSignal.any([signal, timeout]))) return null
  return {
    message:
      'this machine would not boot again, because no unlock server could unlock its encrypted disk in a test',
    hint: CHECK_UNLOCK_SERVERS_HINT,
  }
}
