/**
 * Raises the events `app.down` and `app.up`. The leader detects outages, and the other servers copy its list, so that a
 * new leader continues with the same outages.
 *
 *     up ──down──▶ suspect ──for a minute; for ten while it starts──▶ outage ──up for a minute──▶ ended
 */
import * as z from 'zod'
import { joinNames } from '../../../core/base/join-names.ts'
import { APP_START_GRACE_MS } from '../../../core/status/apps/app-health.ts'
import { fullName, workloadKey } from '../../../core/status/apps/workloads.ts'
import {
  type ClusterEvent,
  clusterEventSchema,
  EVENT_MESSAGE_LENGTH_MAX,
  machinesInMaintenance,
  resolvedEventId,
} from '../../../core/status/cluster-events.ts'
import { type AppHealth, isAppDown } from '../../../core/status/health.ts'
import type { StatusDocument } from '../../../core/status/status.ts'

/** How long an app must be down to count as an outage. This is longer than a failover or a pod restart. */
export const OUTAGE_START_DELAY_MS = 60_000
/**
 * When muster first sees that an app is down, it estimates the downtime so far from pod timestamps, up to this limit.
 * The limit is below the alert delay, so that a wrong clock cannot trigger an alert immediately.
 */
const ESTIMATED_DOWNTIME_MAX_MS = 50_000
/** How long an app must stay up to end its outage, because an app in a crash loop is briefly ready. */
export const OUTAGE_END_DELAY_MS = 60_000
/** How long a resolved outage stays in the list, so that the other servers learn that it is resolved. */
const ENDED_OUTAGE_TTL_MS = 10 * 60_000
/** If more apps than this go down at once, they share one event: probably a machine or the Ingress has failed. */
const SEPARATE_EVENTS_MAX = 3
/** The maximum number of apps in one outage, which must fit into one peer RPC frame. */
export const APPS_PER_OUTAGE_MAX = 100
export const OUTAGES_MAX = 128

export const outageSchema = z.object({
  apps: z.array(z.string().max(600)).max(APPS_PER_OUTAGE_MAX),
  /** The event that began the outage. */
  down: clusterEventSchema,
  /** The event that ended the outage, or null while it lasts. */
  up: clusterEventSchema.nullable(),
  /** Set if the apps are not down, but at risk because they run on a single machine (lasting-risks.ts). */
  isRisk: z.literal(true).optional(),
})
export type Outage = z.infer<typeof outageSchema>

export interface OutageState {
  readonly outages: readonly Outage[]
  /**
   * The apps that are down but have not caused an alert yet. `unexcusedSince` is when the downtime stopped being
   * expected (app startup or maintenance), and starts the alert delay.
   */
  readonly suspects: ReadonlyMap<string, { readonly since: number; readonly unexcusedSince: number }>
  /** For each outage ID, the time since which all of its apps have been up. */
  readonly recovering: ReadonlyMap<string, number>
}

/** Creates the initial state for tracking app outages, from the outages that were already reported. */
export const initialOutageState = (outages: readonly Outage[]): OutageState => ({
  outages,
  suspects: new Map(),
  recovering: new Map(),
})

/** Starts and ends outages based on the apps' current health. `isWhole` is false if `apps` omits some healthy apps. */
export function watchApps(
  previous: OutageState,
  { apps, isWhole }: { readonly apps: readonly AppHealth[]; readonly isWhole: boolean },
  status: StatusDocument,
  wallMs: number,
): OutageState {
  const timestamp = new Date(wallMs).toISOString()
  const downApps = new Map(apps.filter(isAppDown).map((app) => [workloadKey(app), app]))
  const keysWithReplicas = new Set(apps.filter((app) => app.wanted > 0).map(workloadKey))
  // Each replica of a StatefulSet has its own data, so its outage lasts until all replicas are ready.
  const incompleteKeys = new Set(
    apps
      .filter((app) => app.isCrashing || (app.kind === 'StatefulSet' && app.ready < app.wanted))
      .map(workloadKey),
  )

  // End the outages whose apps have stayed up for long enough.
  const recovering = new Map<string, number>()
  const outages = previous.outages
    .filter(({ up }) => up === null || wallMs - new Date(up.at).getTime() < ENDED_OUTAGE_TTL_MS)
    .map((outage) => {
      if (
        outage.up !== null ||
        outage.isRisk ||
        outage.apps.some((key) => downApps.has(key) || incompleteKeys.has(key))
      ) {
        return outage
      }
      const since = previous.recovering.get(outage.down.id) ?? wallMs
      recovering.set(outage.down.id, since)
      const recoveredKeys = outage.apps.filter((key) => !isWhole || keysWithReplicas.has(key))
      return wallMs - since < OUTAGE_END_DELAY_MS
        ? outage
        : { ...outage, up: buildUpEvent(outage, recoveredKeys, timestamp) }
    })

  // Track the apps that are down and not part of an outage yet.
  const reportedKeys = new Set(
    outages.flatMap((outage) => (outage.up === null && !outage.isRisk ? outage.apps : [])),
  )
  const isDowntimePlanned = machinesInMaintenance(status).length > 0 || status.restore !== undefined
  const suspects = [...downApps]
    .filter(([key]) => !reportedKeys.has(key))
    .map(([key, app]) => {
      const downSince = wallMs - Math.min(app.downMs ?? 0, ESTIMATED_DOWNTIME_MAX_MS)
      const { since, unexcusedSince } = previous.suspects.get(key) ?? {
        since: downSince,
        unexcusedSince: downSince,
      }
      return {
        key,
        app,
        since,
        unexcusedSince: isDowntimePlanned || app.isStarting ? wallMs : unexcusedSince,
      }
    })

  // Start an outage for the apps that have been down for long enough.
  const dueApps = suspects
    .filter(
      ({ since, unexcusedSince }) =>
        wallMs - unexcusedSince >= OUTAGE_START_DELAY_MS || wallMs - since >= APP_START_GRACE_MS,
    )
    .map(({ app }) => app)
  const appsPerEvent = dueApps.length > SEPARATE_EVENTS_MAX ? APPS_PER_OUTAGE_MAX : 1
  for (let offset = 0; offset < dueApps.length && outages.length < OUTAGES_MAX; offset += appsPerEvent) {
    const groupedApps = dueApps.slice(offset, offset + appsPerEvent)
    const id = `${status.cluster.era}:app:${timestamp}:${offset}`
    outages.push({
      apps: groupedApps.map(workloadKey),
      down: buildDownEvent(groupedApps, id, timestamp),
      up: null,
    })
  }

  return {
    outages,
    suspects: new Map(suspects.map(({ key, since, unexcusedSince }) => [key, { since, unexcusedSince }])),
    recovering,
  }
}

function buildDownEvent(apps: readonly AppHealth[], id: string, timestamp: string): ClusterEvent {
  // One alert can cover several apps, but shows only one error. Prefer an app's pod failure to an Ingress failure.
  const explainedApp = apps.find(({ isUnreachable }) => isUnreachable !== true) ?? apps[0]
  const reasonPrefix = explainedApp === undefined || apps.length === 1 ? ':' : `. ${fullName(explainedApp)}:`
  const reasonText = explainedApp?.why == null ? '' : `${reasonPrefix} ${explainedApp.why}`

  const message = `${formatAppsSubject(apps.map(fullName))} down${reasonText}`.slice(
    0,
    EVENT_MESSAGE_LENGTH_MAX,
  )
  const hint = '`muster status` shows each app that is not up, and why'
  return { id, at: timestamp, event: 'app.down', severity: 'error', message, hint, isShared: true }
}

function buildUpEvent(
  { apps, down }: Outage,
  recoveredKeys: readonly string[],
  timestamp: string,
): ClusterEvent {
  const subject = formatAppsSubject((recoveredKeys.length > 0 ? recoveredKeys : apps).map(appNameFromKey))
  const message = `${subject} ${recoveredKeys.length > 0 ? 'up again' : 'deleted, or scaled to 0'}`.slice(
    0,
    EVENT_MESSAGE_LENGTH_MAX,
  )
  const event = recoveredKeys.length > 0 ? 'app.up' : 'problem.gone'
  return {
    id: resolvedEventId(down.id),
    at: timestamp,
    event,
    severity: 'info',
    message,
    hint: '',
    isShared: true,
  }
}

export const appNameFromKey = (key: string): string => key.replace(/ .*/, '')

export const formatAppsSubject = (names: readonly string[]): string =>
  `${joinNames(names)} ${names.length === 1 ? 'is' : 'are'}`

/** Merges the outage lists of several servers. An ended copy of an outage wins over an open copy. */
export function mergeOutages(outages: readonly Outage[]): Outage[] {
  const merged = new Map<string, Outage>()
  for (const outage of outages) if (merged.get(outage.down.id)?.up == null) merged.set(outage.down.id, outage)
  return [...merged.values()].slice(0, OUTAGES_MAX)
}

export function newOutageEvents(before: readonly Outage[], after: readonly Outage[]): ClusterEvent[] {
  const clusterEventsIn = (outages: readonly Outage[]): ClusterEvent[] =>
    outages.flatMap(({ down, up }) => (up === null ? [down] : [down, up]))

  const previousIds = new Set(clusterEventsIn(before).map(({ id }) => id))
  return clusterEventsIn(after).filter(({ id }) => !previousIds.has(id))
}
