/** Formats parts of the status document for the CLI and the dashboard. */

import { compareText } from '../../core/base/ids.ts'
import { hasTrait } from '../../core/base/problem.ts'
import { stageLabel } from '../../core/plan/vocabulary.ts'
import { type AppWarnings, type ClusterHealth, groupAppsByOwner, isAppUp } from '../../core/status/health.ts'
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

/** Returns the key figures at the top of the status, such as the number of live machines, as labels with values. */
export function statusFigures(
  { nodes, distribution }: StatusDocument,
  health: ClusterHealth | null,
  now: Date,
  showsNames = false,
): (readonly [label: string, fact: string])[] {
  const members = nodes.filter(({ role }) => role !== 'pending')
  const apps = (health && groupAppsByOwner(health)?.userApps) ?? []
  // Show no backup time if there are no etcd members. The datastore is then external, and muster does not back it up.
  const backup = distribution.members.length === 0 ? null : (health?.backup ?? null)
  // `remarks` holds the warnings about apps, and `saved` describes the volumes that have a backup.
  const saved = health?.remarks?.saved
  const unsavedVolumeCount = Math.max(0, (health?.remarks?.volumes ?? 0) - (saved?.count ?? 0))

  return [
    ...(members.length === 0
      ? []
      : [
          [
            'machines alive',
            formatShare(
              members.filter(({ alive }) => alive),
              members,
            ),
          ] as const,
        ]),
    ...(apps.length === 0 ? [] : [['apps up', formatShare(apps.filter(isAppUp), apps)] as const]),
    ...(backup === null ? [] : [['last backup', backupText(backup, now)] as const]),
    ...(saved === undefined ? [] : [volumeBackupFigure(saved, now, showsNames)]),
    ...protectionFigures(health?.remarks?.protection, now, showsNames),
    ...(unsavedVolumeCount === 0
      ? []
      : [
          [
            'not in the backup',
            `${unsavedVolumeCount} volume${unsavedVolumeCount === 1 ? '' : 's'}`,
          ] as const,
        ]),
  ]
}

function volumeBackupFigure(
  { count, oldest }: NonNullable<AppWarnings['saved']>,
  now: Date,
  showsNames: boolean,
): readonly [string, string] {
  const formatAge = (at: number): string => agoText(roundLongDuration(now.getTime() - at))
  if (!showsNames) return ['oldest backup of a volume', formatAge(oldest[0]?.at ?? 0)]

  const remainder = count > oldest.length ? [`${count - oldest.length} more with newer backups`] : []
  return [
    'volumes saved',
    [...oldest.map(({ claim, at }) => `${claim} ${formatAge(at)}`), ...remainder].join(', '),
  ]
}

/** Returns how many volumes have a backup on another server, and how many have one off site. */
function protectionFigures(
  protection: AppWarnings['protection'],
  now: Date,
  showsNames: boolean,
): [string, string][] {
  if (protection === undefined) return []
  const { count, onOtherServer, offSite, weakest } = protection

  const formatFigure = (protectedCount: number, details: string[]): string =>
    `${protectedCount} of ${count} volumes${showsNames && protectedCount > 0 ? `: ${details.join(', ')}` : ''}`

  const servers = weakest.map(({ claim, otherServer }) =>
    otherServer === null ? `not ${claim}` : `${claim} on ${otherServer}`,
  )
  const ages = weakest.map(({ claim, offSiteAt: at }) =>
    at === null ? `not ${claim}` : `${claim} ${agoText(roundLongDuration(now.getTime() - at))}`,
  )

  return [
    ['on another server', formatFigure(onOtherServer, servers)],
    ['off site with app', formatFigure(offSite, ages)],
  ]
}

const formatShare = (subset: readonly unknown[], total: readonly unknown[]): string =>
  `${subset.length} of ${total.length}`

export const backupText = ({ at }: NonNullable<ClusterHealth['backup']>, now: Date): string =>
  at === null ? 'none yet' : agoText(roundLongDuration(now.getTime() - Date.parse(at)))

/** Summarizes the datastore's health. A datastore that has quorum but an unhealthy member gets a warning. */
export function datastoreHealth({
  healthy,
  members,
}: Pick<StatusDocument['distribution'], 'healthy' | 'members'>): {
  readonly tone: 'good' | 'warn' | 'bad'
  readonly text: string
} {
  const healthyMembers = members.filter((member) => member.healthy)
  if (!healthy) return { tone: 'bad', text: 'not healthy' }
  return healthyMembers.length === members.length
    ? { tone: 'good', text: 'healthy' }
    : { tone: 'warn', text: `works with ${healthyMembers.length} of ${members.length}` }
}

const HOUR_MS = 3_600_000
const roundLongDuration = (ms: number): number => (ms < 2 * HOUR_MS ? ms : Math.floor(ms / HOUR_MS) * HOUR_MS)

const SINCE_SUFFIX = / \(since (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)\)$/

/** Replaces a trailing "(since TIMESTAMP)" with the elapsed time, which is easier to read. */
export function waitingText(text: string, now: Date): string {
  return text.replace(SINCE_SUFFIX, (_, since: string) => `, for ${ageText(since, now)}`)
}

export function ageText(since: string, now: Date): string {
  const sinceMs = Date.parse(since)
  return Number.isNaN(sinceMs) ? since : durationText(now.getTime() - sinceMs)
}

/** Formats a node's lifecycle stage. It is hidden for an unreachable node, because it may be outdated. */
export function stageText({ alive, stage, unready, inRecovery }: StatusNode): string {
  if (inRecovery) return 'in recovery'
  if (stage === null) return ''
  return alive ? stageLabel(stage, unready) : 'unreachable'
}

/** Describes the mesh path to a node, such as `direct, 2 ms` or `via rack-2, 34 ms, UDP blocked`. */
export function pathText({ alive, path, rttMs, relay }: StatusNode): string {
  if (!alive || path === 'none' || path === 'self') return ''

  const viaRelay = relay?.via == null ? [] : [`via ${relay.via}`]
  const isOverTcp = relay !== undefined && (relay.via === null || relay.udp === false)
  const route = relay === undefined ? [path] : [...viaRelay, ...(isOverTcp ? ['over TCP'] : [])]
  const reason = relay?.obstacle ?? null
  return [...route, rttMs === undefined ? [] : `${rttMs} ms`, reason === null ? [] : RELAY_REASONS[reason]]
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

const SEVERITY_ORDER: readonly StatusProblem['severity'][] = ['error', 'warning', 'info']

/** Sorts problems by severity, then root causes before their symptoms, then oldest first. */
export const bySeverity = (a: StatusProblem, b: StatusProblem): number =>
  SEVERITY_ORDER.indexOf(a.severity) - SEVERITY_ORDER.indexOf(b.severity) ||
  Number(hasTrait(b, 'root-cause')) - Number(hasTrait(a, 'root-cause')) ||
  compareText(a.since, b.since) ||
  compareText(a.code, b.code)
