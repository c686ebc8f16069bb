/**
 * Raises an event when all pods of an app stay on one machine. The event is stored in the servers' shared list of
 * outages, so that a new leader does not send it again.
 *
 * For such an entry, `down` is the warning and `up` is the event that ends it.
 */
import { joinNames } from '../../../core/base/join-names.ts'
import { fullName, groupBy, workloadKey } from '../../../core/status/apps/workloads.ts'
import {
  type ClusterEvent,
  EVENT_MESSAGE_LENGTH_MAX,
  machinesInMaintenance,
  resolvedEventId,
} from '../../../core/status/cluster-events.ts'
import type { AppHealth } from '../../../core/status/health.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import {
  APPS_PER_OUTAGE_MAX,
  appNameFromKey,
  formatAppsSubject,
  OUTAGES_MAX,
  type Outage,
} from './outages.ts'

/** The delay before warning that all pods of an app are on one machine. It gives muster time to spread them. */
const RISK_DELAY_MS = 10 * 60_000
/**
 * The maximum number of open warnings that an app runs on only one machine. These warnings are stored in the list of
 * outages and can last for years, so they must leave room for real outages.
 */
const OPEN_RISKS_MAX = OUTAGES_MAX / 2

export interface RiskState {
  readonly outages: readonly Outage[]
  /** The apps that run on only one machine and have not caused a warning yet, with the time when each was noticed. */
  readonly unreportedSince: ReadonlyMap<string, number>
}

/** Raises and ends the warnings. `isWhole` is false if `apps` omits some apps. */
export function watchRisks(
  previous: RiskState,
  { apps, isWhole }: { readonly apps: readonly AppHealth[]; readonly isWhole: boolean },
  status: StatusDocument,
  wallMs: number,
): RiskState {
  const timestamp = new Date(wallMs).toISOString()
  const appsByKey = new Map(apps.map((app) => [workloadKey(app), app]))

  // Whether to clear the warning that an app runs on only one machine: the app is now spread, scaled to zero or
  // deleted. The warning stays while the app's placement is unknown, for example while the app is down.
  const isRiskOver = (key: string): boolean => {
    const app = appsByKey.get(key)
    return app === undefined ? isWhole : app.risk === null || app.wanted === 0
  }

  const isOpenRisk = ({ isRisk, up }: Outage): boolean => isRisk === true && up === null
  const outages = previous.outages.map((outage) =>
    isOpenRisk(outage) && outage.apps.every(isRiskOver)
      ? { ...outage, up: buildRiskEndedEvent(outage, timestamp) }
      : outage,
  )

  const reportedKeys = new Set(outages.filter(isOpenRisk).flatMap((outage) => outage.apps))
  const riskyApps =
    machinesInMaintenance(status).length > 0
      ? []
      : apps.filter((app) => app.risk != null && !reportedKeys.has(workloadKey(app)))
  const riskySince = (app: AppHealth): number => previous.unreportedSince.get(workloadKey(app)) ?? wallMs
  const dueApps = riskyApps.filter((app) => wallMs - riskySince(app) >= RISK_DELAY_MS)

  for (const [hint, appsWithSameHint] of groupBy(dueApps, ({ risk }) => [risk?.hint ?? ''])) {
    if (outages.length >= OPEN_RISKS_MAX) break

    const groupedApps = appsWithSameHint.slice(0, APPS_PER_OUTAGE_MAX)
    const names = groupedApps.map((app) => `${fullName(app)} on ${app.risk?.machine}`)
    const message = `at risk, with only one machine: ${joinNames(names)}`.slice(0, EVENT_MESSAGE_LENGTH_MAX)
    const id = `${status.cluster.era}:risk:${timestamp}:${outages.length}`
    const riskEvent: ClusterEvent = {
      id,
      at: timestamp,
      event: 'problem.appeared',
      severity: 'warning',
      message,
      hint,
      isShared: true,
    }
    outages.push({ apps: groupedApps.map(workloadKey), down: riskEvent, up: null, isRisk: true })
  }

  return { outages, unreportedSince: new Map(riskyApps.map((app) => [workloadKey(app), riskySince(app)])) }
}

function buildRiskEndedEvent({ apps, down }: Outage, timestamp: string): ClusterEvent {
  const message = `${formatAppsSubject(apps.map(appNameFromKey))} no longer at risk`.slice(
    0,
    EVENT_MESSAGE_LENGTH_MAX,
  )
  return {
    id: resolvedEventId(down.id),
    at: timestamp,
    event: 'problem.gone',
    severity: 'info',
    message,
    hint: '',
    isShared: true,
  }
}
