/** Tracks app outages on the servers. The leader polls the apps, and the other servers copy its results. */

import * as z from 'zod'
import { hasKubernetes } from '../../core/status/status.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { peerCall } from '../../host/net/rpc/call.ts'
import { firstResponse, itemsFrom, liveServers } from '../../host/net/rpc/collect.ts'
import { APPS_CALL, APPS_MAX } from '../../host/observe/health/health-poller.ts'
import { type RiskState, watchRisks } from './core/lasting-risks.ts'
import {
  initialOutageState,
  mergeOutages,
  OUTAGES_MAX,
  type Outage,
  type OutageState,
  outageSchema,
  watchApps,
} from './core/outages.ts'

export interface OutageWatchOptions
  extends Pick<FeatureContext, 'status' | 'members' | 'ask' | 'clock' | 'onBug'> {
  /** The outages that were recorded before this daemon started. */
  readonly storedOutages: readonly Outage[]
  /** True during a shutdown and the following start, when apps are expected to be down. */
  readonly isQuiet?: () => boolean
  readonly pollMs?: number
}

export interface OutageWatch {
  outages(): readonly Outage[]
  stop(): Promise<void>
}

const POLL_INTERVAL_MS = 10_000
/** The delay between app health polls, as a multiple of a poll's duration. It limits load on the Kubernetes API. */
const POLL_DELAY_FACTOR = 10
/** The delay between app health polls while an app or machine seems to be down, as a multiple of a poll's duration. */
const URGENT_POLL_DELAY_FACTOR = 2
const POLL_DELAY_MAX_MS = 60_000
/** How often a poll also reads all pods, which is needed to find apps that still run but are at risk of an outage. */
const FULL_POLL_INTERVAL_MS = 60_000

export const OUTAGES_CALL = peerCall({
  about: 'outages',
  request: z.object({}),
  item: outageSchema,
  itemsMax: OUTAGES_MAX,
  timeoutMs: 5_000,
  isRoutine: true,
})

export function startOutageWatch(options: OutageWatchOptions): OutageWatch {
  const { onBug, pollMs = POLL_INTERVAL_MS } = options
  const tracker = new OutageTracker(options)
  const loop = new ControllerLoop({
    isCoalesced: true,
    reconcile: (signal) => tracker.reconcile(signal),
    onError(error) {
      onBug('events.apps', error)
      return pollMs
    },
  })
  return { outages: () => tracker.outages, stop: () => loop.stop() }
}

class OutageTracker {
  readonly #options: OutageWatchOptions
  #state: OutageState
  #unreportedRisks: RiskState['unreportedSince'] = new Map()
  #lastFullPollAt = 0
  /**
   * How long the last three polls of the apps took. Slower polls are repeated less often, to limit the API load. Only
   * the shortest duration counts, so that a single slow poll during an etcd election does not delay the next poll.
   */
  #pollDurationsMs = [0, 0, 0]
  /** The last term in which this server, as the leader, merged the other servers' outages. */
  #ledTerm: number | null = null
  /** The last term in which this server copied the leader's outages. */
  #followedTerm: number | null = null

  constructor(options: OutageWatchOptions) {
    this.#options = options
    this.#state = initialOutageState(options.storedOutages)
  }

  get outages(): readonly Outage[] {
    return this.#state.outages
  }

  /** Updates the list of outages, and returns the delay before the next update in milliseconds. */
  async reconcile(signal: AbortSignal): Promise<number> {
    const { members, pollMs = POLL_INTERVAL_MS } = this.#options
    const status = this.#options.status()
    const { self, cluster } = status
    if (self.role !== 'server') this.#state = initialOutageState([])
    if (self.role !== 'server' || cluster.leader === null || !hasKubernetes(status)) return pollMs

    if (cluster.leader === self.id) await this.#pollAsLeader(signal)
    else await this.#copyFromLeader(cluster.leader, signal)

    const isUrgent = this.#state.suspects.size > 0 || members().some(({ alive }) => !alive)
    const delayFactor = isUrgent ? URGENT_POLL_DELAY_FACTOR : POLL_DELAY_FACTOR
    const delayMs = Math.min(POLL_DELAY_MAX_MS, delayFactor * Math.min(...this.#pollDurationsMs))
    return Math.max(pollMs, delayMs)
  }

  async #pollAsLeader(signal: AbortSignal): Promise<void> {
    const { status, members, ask, clock } = this.#options
    const { self, cluster } = status()
    if (this.#ledTerm !== cluster.term) {
      // A new leader fetches the app outages that other servers know, because it may have been down when they began.
      const otherServers = liveServers(members(), { except: self.id })
      const outagesByServer = await Promise.all(
        otherServers.map((id) => itemsFrom(ask, id, OUTAGES_CALL, {}, signal)),
      )
      const otherOutages = outagesByServer.flatMap((outages) => outages ?? [])
      this.#resetTo(mergeOutages([...this.#state.outages, ...otherOutages]))
      this.#ledTerm = cluster.term
    }

    if (this.#options.isQuiet?.()) {
      this.#resetTo(this.#state.outages)
      return
    }

    const isFullPoll = Math.abs(clock.now() - this.#lastFullPollAt) >= FULL_POLL_INTERVAL_MS
    const startedAt = clock.monotonic()
    const apps = await firstResponse(liveServers(members(), { first: self.id }), (id) =>
      itemsFrom(ask, id, APPS_CALL, { brief: !isFullPoll }, signal),
    )
    // No server could list the apps. Remember how long each app has been down, because restarting that count whenever
    // the Kubernetes API fails would delay the app's alert.
    if (apps === null) {
      this.#state = { ...this.#state, recovering: new Map() }
      return
    }

    this.#pollDurationsMs = [clock.monotonic() - startedAt, ...this.#pollDurationsMs.slice(0, -1)]
    const appList = { apps, isWhole: apps.length < APPS_MAX }
    this.#state = watchApps(this.#state, appList, status(), clock.now())
    if (!isFullPoll) return

    const previousRisks: RiskState = { outages: this.#state.outages, unreportedSince: this.#unreportedRisks }
    const risks = watchRisks(previousRisks, appList, status(), clock.now())
    this.#state = { ...this.#state, outages: risks.outages }
    this.#unreportedRisks = risks.unreportedSince
    this.#lastFullPollAt = clock.now()
  }

  async #copyFromLeader(leader: string, signal: AbortSignal): Promise<void> {
    const leaderOutages = await itemsFrom(this.#options.ask, leader, OUTAGES_CALL, {}, signal)
    if (leaderOutages === null) return

    // Replace this server's list of app outages with the leader's list. Right after a leader election, merge the two
    // lists instead, because the new leader may not know all outages yet.
    const { term } = this.#options.status().cluster
    this.#state = initialOutageState(
      this.#followedTerm === term ? leaderOutages : mergeOutages([...this.#state.outages, ...leaderOutages]),
    )
    this.#followedTerm = term
  }

  /** Keeps these outages, and restarts the timers of all apps that have not caused an alert yet. */
  #resetTo(outages: readonly Outage[]): void {
    this.#state = initialOutageState(outages)
    this.#unreportedRisks = new Map()
  }
}
