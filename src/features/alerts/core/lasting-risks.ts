/**
 * Raises an event when all pods of an app stay on one machine. The event is stored in the servers' shared list of
 * outages, so that a new leader does not send it again.
 */
import { joinNames } from '../../../core/base/join-names.ts'
import { fullName, groupBy, keyOf } from '../../../core/status/apps/workloads.ts'
import {
  type ClusterEvent,
  endOf,
  MESSAGE_MAX,
  machinesInMaintenance,
} from '../../../core/status/cluster-events.ts'
import type { AppHealth } from '../../../core/status/health.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import { nameIn, OUTAGES_MAX, type Outage, subjectOf, TOGETHER_MAX } from './outages.ts'

/** The delay before warning that all pods of an app are on one machine. It gives muster time to spread them. */
const RISK_DELAY_MS = 10 * 60_000
/**
 * The maximum number of open warnings that an app runs on only one machine. These warnings are stored in the list of
 * outages and can last for years, so they must leave room for real outages.
 */
const RISKS_MAX = OUTAGES_MAX / 2

export interface RiskState {
  readonly outages: readonly Outage[]
  /** The apps that run on only one machine and have not caused a warning yet, with the time when each was noticed. */
  readonly untold: ReadonlyMap<string, number>
}

export function watchRisks(
  before: RiskState,
  { apps, isWhole }: { readonly apps: readonly AppHealth[]; readonly isWhole: boolean },
  status: StatusDocument,
  wallMs: number,
): RiskState {
  const at = new Date(wallMs).toISOString()
  const byKey = new Map(apps.map((app) => [keyOf(app), app]))

  // Whether to clear the warning that an app runs on only one machine: the app is now spread, scaled to zero or
  // deleted. The warning stays while the app's placement is unknown, for example while the app is down.
  const isOver = (key: string): boolean => {
    const app = byKey.get(key)
    return app === undefined ? isWhole : app.risk === null || app.wanted === 0
  }

  const isOpen = ({ isRisk, up }: Outage): boolean => isRisk === true && up === null
  const outages = before.outages.map((one) =>
    isOpen(one) && one.apps.every(isOver) ? { ...one, up: endClusterEvent(one, at) } : one,
  )
  const reported = new Set(outages.filter(isOpen).flatMap((one) => one.apps))
  const risky =
    machinesInMaintenance(status).length > 0
      ? []
      : apps.filter((app) => app.risk != null && !reported.has(keyOf(app)))
  const sinceOf = (app: AppHealth): number => before.untold.get(keyOf(app)) ?? wallMs
  const due = risky.filter((app) => wallMs - sinceOf(app) >= RISK_DELAY_MS)
  for (const [hint, alike] of groupBy(due, ({ risk }) => [risk?.hint ?? ''])) {
    if (outages.length >= RISKS_MAX) break
    const together = alike.slice(0, TOGETHER_MAX)
    const names = together.map((app) => `${fullName(app)} on ${app.risk?.machine}`)
    const message = `at risk, with only one machine: ${joinNames(names)}`.slice(0, MESSAGE_MAX)
    const id = `${status.cluster.era}:risk:${at}:${outages.length}`
    const down: ClusterEvent = {
      id,
      at,
      event: 'problem.appeared',
      severity: 'warning',
      message,
      hint,
      isShared: true,
    }
    outages.push({ apps: together.map(keyOf), down, up: null, isRisk: true })
  }
  return { outages, untold: new Map(risky.map((app) => [keyOf(app), sinceOf(app)])) }
}

function endClusterEvent({ apps, down }: Outage, at: string): ClusterEvent {
  const message = `${subjectOf(apps.map(nameIn))} no longer at risk`.slice(0, MESSAGE_MAX)
  return {
    id: endOf(down.id),
    at,
    event: 'problem.gone',
    severity: 'info',
    message,
    hint: '',
    isShared: true,
  }
}
