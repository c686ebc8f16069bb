/**
 * Keeps the list of past failovers on every member, so that each can show them in its history and raise their alerts.
 * The list only grows, and has one entry per pairing. The leader exchanges it with each member, so a failover is known
 * once, whichever leader has recorded it.
 */

import { join } from 'node:path'
import type { FeatureHistoryEntry } from '../../../core/status/feature-history.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import { makeDirectoryDurably, writeDurably } from '../../../host/base/files/durable-file.ts'
import { readJsonFile } from '../../../host/base/files/json.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import { jsonCodec } from '../../../host/net/p2p/streams/typed-stream.ts'
import { type DedicatedCall, handleDedicated, type PeerCallHandler } from '../../../host/net/rpc/call.ts'
import {
  type Failover,
  failoversSchema,
  hasFailedOver,
  mergeFailovers,
  toFailover,
  toHistoryEntry,
} from '../core/failovers.ts'
import type { PairingFacts } from '../core/pairing-actions.ts'

const POLL_INTERVAL_MS = 20_000

/** The leader sends its list, and the member answers with the merged list. */
const EXCHANGE_CALL: DedicatedCall<readonly Failover[], readonly Failover[]> = {
  protocol: '/muster/volume-standby/failovers/1',
  codec: jsonCodec({ frameBytesMax: 1024 ** 2 }),
  request: failoversSchema,
  response: failoversSchema,
  streamsMax: 4,
  timeoutMs: 3_000,
  isForServers: true,
}

export interface FailoverLogOptions extends Pick<FeatureContext, 'send' | 'status' | 'members' | 'clock'> {
  /** The directory of the machine's state files for volumes. */
  readonly directory: string
}

export class FailoverLog {
  readonly peerCall: PeerCallHandler = handleDedicated(EXCHANGE_CALL, async (failovers) => {
    await this.#add(failovers)
    return this.#failovers
  })
  readonly #options: FailoverLogOptions
  readonly #file: string
  readonly #writes = new SerialQueue()
  readonly #loop: ControllerLoop
  #failovers: readonly Failover[]
  /** The members that have had the current list since this term began. */
  #informed = { term: 0, members: new Set<string>() }

  constructor(options: FailoverLogOptions) {
    this.#options = options
    this.#file = join(options.directory, 'failovers.json')
    this.#failovers = readJsonFile(this.#file, failoversSchema) ?? []
    this.#loop = new ControllerLoop({
      isCoalesced: true,
      reconcile: () => this.#inform().then(() => POLL_INTERVAL_MS),
      onError: () => POLL_INTERVAL_MS,
    })
  }

  historyEntries(): FeatureHistoryEntry[] {
    return this.#failovers.map(toHistoryEntry)
  }

  /** Records the failovers that have taken effect. The members learn of them before the pairings end. */
  async record({ pairings, volumes }: Pick<PairingFacts, 'pairings' | 'volumes'>): Promise<void> {
    const { status, clock } = this.#options
    const failovers = pairings
      .filter((pairing) => hasFailedOver(pairing, volumes))
      .map((pairing) => toFailover(pairing, status().cluster.planIndex ?? 0, clock.now()))
    if (await this.#add(failovers)) await this.#inform()
  }

  stop(): void {
    void this.#loop.stop()
  }

  /** Returns whether the list has changed. If the disk fails, the entries are still shown and passed on. */
  async #add(failovers: readonly Failover[]): Promise<boolean> {
    const merged = mergeFailovers(this.#failovers, failovers)
    if (merged.every((failover) => this.#failovers.includes(failover))) return false

    this.#failovers = merged
    this.#informed = { ...this.#informed, members: new Set() }
    await this.#writes
      .run(async () => {
        await makeDirectoryDurably(this.#options.directory)
        await writeDurably(this.#file, JSON.stringify(this.#failovers))
      })
      .catch(() => undefined)
    return true
  }

  async #inform(): Promise<void> {
    const { status, members, send } = this.#options
    const { self, cluster } = status()
    if (cluster.leader !== self.id) return
    if (this.#informed.term !== cluster.term) this.#informed = { term: cluster.term, members: new Set() }

    // A server may know of a failover that this one has missed. Agents are less trusted, and only receive the list.
    const informed = this.#informed.members
    const pending = members()
      .filter(({ id, alive }) => alive && id !== self.id && !informed.has(id))
      .filter(({ role }) => role === 'server' || this.#failovers.length > 0)

    await Promise.allSettled(
      pending.map(async ({ id, role }) => {
        const timeout = AbortSignal.timeout(EXCHANGE_CALL.timeoutMs)
        const answer = await send(id, EXCHANGE_CALL, this.#failovers, timeout)
        informed.add(id)
        if (role === 'server') await this.#add(answer)
      }),
    )
    // The list has grown meanwhile.
    if (this.#informed.members !== informed) await this.#inform()
  }
}
