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

const POLL_MS = 10_000
/** The delay between app health polls, as a multiple of a poll's duration. It limits load on the Kubernetes API. */
const REST_TIMES = 10
/** The delay between app health polls while an app or machine seems to be down, as a multiple of a poll's duration. */
const URGENT_TIMES = 2
const REST_MAX_MS = 60_000
/** How often a poll also reads all pods, which is needed to find apps that still run but are at risk of an outage. */
const FULL_POLL_MS = 60_000

export const OUTAGES_CALL = peerCall({
  about: 'outages',
  request: z.object({ risks: z.boolean().optional() }),
  item: outageSchema,
  itemsMax: OUTAGES_MAX,
  timeoutMs: 5_000,
  isRoutine: true,
})

export function startOutageWatch(options: OutageWatchOptions): OutageWatch {
  const { status, members, ask, clock, stored, onBug, pollMs = POLL_MS } = options
  let state = outageStateOf(stored)
  let untold: RiskState['untold'] = new Map()
  let fullAt = 0
  /**
   * How long the last three polls of the apps took. Slower polls are repeated less often, to limit the API load. Only
   * the shortest duration counts, so that a single slow poll during an etcd election does not delay the next poll.
   */
  let tookMs = [0, 0, 0]
  let ledTerm: number | null = null
  let followedTerm: number | null = null

  const lead = async (ending: AbortSignal): Promise<void> => {
    const seen = status()
    if (ledTerm !== seen.cluster.term) {
      // A new leader fetches the app outages that other servers know, because it may have been down when they began.
      const others = liveServers(members(), { except: seen.self.id })
      const theirs = await Promise.all(
        others.map((id) => itemsFrom(ask, id, OUTAGES_CALL, { risks: true }, ending)),
      )
      state = outageStateOf(mergeOutages([...state.outages, ...theirs.flatMap((each) => each ?? [])]))
      untold = new Map()
      ledTerm = seen.cluster.term
    }
    if (options.isQuiet?.()) {
      state = outageStateOf(state.outages)
      untold = new Map()
      return
    }
    const isFull = Math.abs(clock.now() - fullAt) >= FULL_POLL_MS
    const began = clock.monotonic()
    const apps = await firstResponse(liveServers(members(), { first: seen.self.id }), (id) =>
      itemsFrom(ask, id, APPS_CALL, { brief: !isFull }, ending),
    )
    // No server could list the apps. Remember how long each app has been down, because restarting that count whenever
    // the Kubernetes API fails would delay the app's alert.
    if (apps === null) {
      state = { ...state, recovering: new Map() }
      return
    }
    tookMs = [clock.monotonic() - began, ...tookMs.slice(0, -1)]
    const found = { apps, isWhole: apps.length < APPS_MAX }
    state = watchApps(state, found, status(), clock.now())
    if (!isFull) return
    const risks = watchRisks({ outages: state.outages, untold }, found, status(), clock.now())
    state = { ...state, outages: risks.outages }
    untold = risks.untold
    fullAt = clock.now()
  }

  const follow = async (leader: string, ending: AbortSignal): Promise<void> => {
    const theirs = await itemsFrom(ask, leader, OUTAGES_CALL, { risks: true }, ending)
    if (theirs === null) return
    // Replace this server's list of app outages with the leader's list. Right after a leader election, merge the two
    // lists instead, because the new leader may not know all outages yet.
    const { term } = status().cluster
    state = outageStateOf(followedTerm === term ? theirs : mergeOutages([...state.outages, ...theirs]))
    followedTerm = term
  }

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile(ending) {
      const seen = status()
      const { self, cluster } = seen
      if (self.role !== 'server') state = outageStateOf([])
      if (self.role !== 'server' || cluster.leader === null || !hasKubernetes(seen)) return pollMs
      await (cluster.leader === self.id ? lead(ending) : follow(cluster.leader, ending))
      const isUrgent = state.suspects.size > 0 || members().some(({ alive }) => !alive)
      return Math.max(
        pollMs,
        Math.min(REST_MAX_MS, (isUrgent ? URGENT_TIMES : REST_TIMES) * Math.min(...tookMs)),
      )
    },
    onError(error) {
      onBug('events.apps', error)
      return pollMs
    },
  })
  return { outages: () => state.outages, stop: () => loop.stop() }
}
