/** Formats parts of the status document for the CLI and the dashboard. */

import { compareText } from '../../core/base/ids.ts'
import { isRootCause } from '../../core/base/problem.ts'
import { stageWord } from '../../core/plan/vocabulary.ts'
import { type AppWarnings, appsBy, type ClusterHealth, isUp } from '../../core/status/health.ts'
import type { StatusDocument, StatusNode, StatusProblem } from '../../core/status/status.ts'

/** Formats a duration, rounded down: `0.4 s`, `42 s`, `7 min`, `3 h 12 min`, `5 days`. */
export function durationText(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1_000))
  if (seconds === 0 && ms >= 100) return `0.${Math.floor(ms / 100)} s`
  if (seconds < 120) return `${seconds} s`
  const minutes = Math.floor(seconds / 60)
  if (minutes < 120) return `${minutes} min`
  const hours = Math.floor(minutes / 60)
  if (hours < 48) return minutes % 60 === 0 ? `${hours} h` : `${hours} h ${minutes % 60} min`
  return `${Math.floor(hours / 24)} days`
}

/** Formats the age of a time from another machine's clock. A time in the future shows that the clocks differ. */
export const agoText = (ms: number): string =>
  ms < -60_000 ? `${durationText(-ms)} in the future (check the clocks)` : `${durationText(ms)} ago`

export function factsOf(
  { nodes, distribution }: StatusDocument,
  health: ClusterHealth | null,
  now: Date,
  mayName = false,
): (readonly [label: string, fact: string])[] {
  const members = nodes.filter(({ role }) => role !== 'pending')
  const apps = (health && appsBy(health)?.people) ?? []
  // Show no backup time if there are no etcd members. The datastore is then external, and muster does not back it up.
  const backup = distribution.members.length === 0 ? null : (health?.backup ?? null)
  const saved = health?.remarks?.saved
  const volumes = Math.max(0, (health?.remarks?.volumes ?? 0) - (saved?.count ?? 0))
  return [
    ...(members.length === 0
      ? []
      : [
          [
            'machines alive',
            outOf(
              members.filter(({ alive }) => alive),
              members,
            ),
          ] as const,
        ]),
    ...(apps.length === 0 ? [] : [['apps up', outOf(apps.filter(isUp), apps)] as const]),
    ...(backup === null ? [] : [['last backup', backupText(backup, now)] as const]),
    ...(saved === undefined ? [] : [savedFact(saved, now, mayName)]),
    ...protectionFacts(health?.remarks?.protection, now, mayName),
    ...(volumes === 0
      ? []
      : [['not in the backup', `${volumes} volume${volumes === 1 ? '' : 's'}`] as const]),
  ]
}

function savedFact(
  { count, oldest }: NonNullable<AppWarnings['saved']>,
  now: Date,
  mayName: boolean,
): readonly [string, string] {
  const ago = (at: number): string => agoText(roughly(now.getTime() - at))
  if (!mayName) return ['oldest backup of a volume', ago(oldest[0]?.at ?? 0)]
  const rest = count > oldest.length ? [`${count - oldest.length} more with newer backups`] : []
  return ['volumes saved', [...oldest.map(({ claim, at }) => `${claim} ${ago(at)}`), ...rest].join(', ')]
}

function protectionFacts(
  protection: AppWarnings['protection'],
  now: Date,
  mayName: boolean,
): [string, string][] {
  if (protection === undefined) return []
  const { count, onOtherServer, offSite, weakest } = protection

  const fact = (some: number, details: string[]): string =>
    `${some} of ${count} volumes${mayName && some > 0 ? `: ${details.join(', ')}` : ''}`

  const servers = weakest.map(({ claim, otherServer }) =>
    otherServer === null ? `not ${claim}` : `${claim} on ${otherServer}`,
  )
  const ages = weakest.map(({ claim, offSiteAt: at }) =>
    at === null ? `not ${claim}` : `${claim} ${agoText(roughly(now.getTime() - at))}`,
  )
  return [
    ['on another server', fact(onOtherServer, servers)],
    ['off site with app', fact(offSite, ages)],
  ]
}

const outOf = (some: readonly unknown[], all: readonly unknown[]): string => `${some.length} of ${all.length}`

export const backupText = ({ at }: NonNullable<ClusterHealth['backup']>, now: Date): string =>
  at === null ? 'none yet' : agoText(roughly(now.getTime() - Date.parse(at)))

/** Summarizes the datastore's health. A datastore that has quorum but an unhealthy member gets a warning. */
export function datastoreHealth({
  healthy,
  members,
}: Pick<StatusDocument['distribution'], 'healthy' | 'members'>): {
  readonly tone: 'good' | 'warn' | 'bad'
  readonly text: string
} {
  const well = members.filter((member) => member.healthy)
  if (!healthy) return { tone: 'bad', text: 'not healthy' }
  return well.length === members.length
    ? { tone: 'good', text: 'healthy' }
    : { tone: 'warn', text: `works with ${well.length} of ${members.length}` }
}

const HOUR_MS = 3_600_000
const roughly = (ms: number): number => (ms < 2 * HOUR_MS ? ms : Math.floor(ms / HOUR_MS) * HOUR_MS)

const SINCE = / \(since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)\)$/

/** Replaces a trailing "(since TIMESTAMP)" with the elapsed time, which is easier to read. */
export function waitingText(text: string, now: Date): string {
  return text.replace(SINCE, (_, since: string) => `, for ${ageText(since, now)}`)
}

export function ageText(since: string, now: Date): string {
  const at = Date.parse(since)
  return Number.isNaN(at) ? since : durationText(now.getTime() - at)
}

/** Formats a node's lifecycle stage. It is hidden for an unreachable node, because it may be outdated. */
export function stageText({ alive, stage, unready, inRecovery }: StatusNode): string {
  if (inRecovery) return 'in recovery'
  if (stage === null) return ''
  return alive ? stageWord(stage, unready) : 'unreachable'
}

/** Describes the mesh path to a node, such as `direct, 2 ms` or `via rack-2, 34 ms, UDP blocked`. */
export function pathText({ alive, path, rttMs, relay }: StatusNode): string {
  if (!alive || path === 'none' || path === 'self') return ''
  const by = relay?.via == null ? [] : [`via ${relay.via}`]
  const isOverTcp = relay !== undefined && (relay.via === null || relay.udp === false)
  const way = relay === undefined ? [path] : [...by, ...(isOverTcp ? ['over TCP'] : [])]
  const reason = relay?.obstacle ?? null
  return [...way, rttMs === undefined ? [] : `${rttMs} ms`, reason === null ? [] : RELAY_REASONS[reason]]
    .flat()
    .join(', ')
}

const RELAY_REASONS = {
  blocked: 'UDP blocked',
  'ip-version': 'no common IP version',
  routers: 'routers block inbound UDP',
  rendezvous: 'rendezvous without UDP',
  'one-way': 'UDP passes one way',
  'symmetric-nat': 'symmetric NAT',
} as const

const SEVERITIES: readonly StatusProblem['severity'][] = ['error', 'warning', 'info']

export const bySeverity = (a: StatusProblem, b: StatusProblem): number =>
  SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity) ||
  Number(isRootCause(b)) - Number(isRootCause(a)) ||
  compareText(a.since, b.since) ||
  compareText(a.code, b.code)
