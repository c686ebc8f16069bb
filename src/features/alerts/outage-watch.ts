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
  mergeOutages,
  OUTAGES_MAX,
  type Outage,
  outageSchema,
  outageStateOf,
  watchApps,
} from './core/outages.ts'

export interface OutageWatchOptions
  extends Pick<FeatureContext, 'status' | 'members' | 'ask' | 'clock' | 'onBug'> {
  /** The outages that were recorded before this daemon started. */
  readonly stored: readonly Outage[]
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
  request: z.object({ risks: z.boolean().optional() }),
  item: outageSchema,
  itemsMax: OUTAGES_MAX,
  timeoutMs: 5_000,
  isRoutine: true,
})

export function startOutageWatch(options: OutageWatchOptions): OutageWatch {
  const { status, members, ask, clock, stored: storedOutages, onBug, pollMs = POLL_INTERVAL_MS } = options
  let state = outageStateOf(storedOutages)
  let unreportedRisks: RiskState['untold'] = new Map()
  let lastFullPollAt = 0
  /**
   * How long the last three polls of the apps took. Slower polls are repeated less often, to limit the API load. Only
   * the shortest duration counts, so that a single slow poll during an etcd election does not delay the next poll.
   */
  let pollDurationsMs = [0, 0, 0]
  let ledTerm: number | null = null
  let followedTerm: number | null = null

  const pollAsLeader = async (signal: AbortSignal): Promise<void> => {
    const currentStatus = status()
    if (ledTerm !== currentStatus.cluster.term) {
      // A new leader fetches the app outages that other servers know, because it may have been down when they began.
      const otherServers = liveServers(members(), { except: currentStatus.self.id })
      const outagesByServer = await Promise.all(
        otherServers.map((id) => itemsFrom(ask, id, OUTAGES_CALL, { risks: true }, signal)),
      )
      state = outageStateOf(
        mergeOutages([...state.outages, ...outagesByServer.flatMap((outages) => outages ?? [])]),
      )
      unreportedRisks = new Map()
      ledTerm = currentStatus.cluster.term
    }

    if (options.isQuiet?.()) {
      state = outageStateOf(state.outages)
      unreportedRisks = new Map()
      return
    }

    const isFullPoll = Math.abs(clock.now() - lastFullPollAt) >= FULL_POLL_INTERVAL_MS
    const startedAt = clock.monotonic()
    const apps = await firstResponse(liveServers(members(), { first: currentStatus.self.id }), (id) =>
      itemsFrom(ask, id, APPS_CALL, { brief: !isFullPoll }, signal),
    )
    // No server could list the apps. Remember how long each app has been down, because restarting that count whenever
    // the Kubernetes API fails would delay the app's alert.
    if (apps === null) {
      state = { ...state, recovering: new Map() }
      return
    }

    pollDurationsMs = [clock.monotonic() - startedAt, ...pollDurationsMs.slice(0, -1)]
    const appList = { apps, isWhole: apps.length < APPS_MAX }
    state = watchApps(state, appList, status(), clock.now())

    if (!isFullPoll) return
    const risks = watchRisks(
      { outages: state.outages, untold: unreportedRisks },
      appList,
      status(),
      clock.now(),
    )
    state = { ...state, outages: risks.outages }
    unreportedRisks = risks.untold
    lastFullPollAt = clock.now()
  }

  const copyFromLeader = async (leader: string, signal: AbortSignal): Promise<void> => {
    const leaderOutages = await itemsFrom(ask, leader, OUTAGES_CALL, { risks: true }, signal)
    if (leaderOutages === null) return

    // Replace this server's list of app outages with the leader's list. Right after a leader election, merge the two
    // lists instead, because the new leader may not know all outages yet.
    const { term } = status().cluster
    state = outageStateOf(
      followedTerm === term ? leaderOutages : mergeOutages([...state.outages, ...leaderOutages]),
    )
    followedTerm = term
  }

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile(signal) {
      const currentStatus = status()
      const { self, cluster } = currentStatus
      if (self.role !== 'server') state = outageStateOf([])
      if (self.role !== 'server' || cluster.leader === null || !hasKubernetes(currentStatus)) return pollMs

      await (cluster.leader === self.id ? pollAsLeader(signal) : copyFromLeader(cluster.leader, signal))
      const isUrgent = state.suspects.size > 0 || members().some(({ alive }) => !alive)
      return Math.max(
        pollMs,
        Math.min(
          POLL_DELAY_MAX_MS,
          (isUrgent ? URGENT_POLL_DELAY_FACTOR : POLL_DELAY_FACTOR) * Math.min(...pollDurationsMs),
        ),
      )
    },
    onError(error) {
      onBug('events.apps', error)
      return pollMs
    },
  })
  return { outages: () => state.outages, stop: () => loop.stop() }
}
