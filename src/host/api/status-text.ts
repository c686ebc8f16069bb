/** Formats parts of the status document for the CLI and the dashboard. */

import { stageLabel } from '../../core/plan/vocabulary.ts'
import type { StatusDocument, StatusNode } from '../../core/status/status.ts'

export { ageText, agoText, durationText, waitingText } from '../../core/base/duration-text.ts'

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
