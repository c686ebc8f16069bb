/** Predicts and prints the order in which an OS upgrade reaches the machines. */

import type { OsRelease, RolloutPolicy } from '../../core/plan/os.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

export interface UpgradeStep {
  readonly name: string
  readonly role: 'server' | 'agent'
  /** The version or digest of the running image, or null if the machine has none or is unreachable. */
  readonly runs: string | null
  readonly canary: boolean
}

/**
 * Predicts the upgrade order: canaries (agents first), then servers with the leader last, then agents. The real order
 * within a group may differ, because machines that already have the image go first.
 */
export function predictUpgradeOrder(
  { nodes, cluster }: StatusDocument,
  { canary }: RolloutPolicy,
): UpgradeStep[] {
  const members = nodes.flatMap(({ id, name, role, os }) =>
    role === 'pending' ? [] : [{ id, name, role, runs: os.version ?? os.digest }],
  )
  const agents = members.filter(({ role }) => role === 'agent')
  const servers = members
    .filter(({ role }) => role === 'server')
    .sort((a, b) => Number(a.id === cluster.leader) - Number(b.id === cluster.leader))

  const canaries = [...agents, ...servers].slice(0, canary)
  const otherMembers = [...servers, ...agents].filter((member) => !canaries.includes(member))

  const toStep =
    (isCanary: boolean) =>
    ({ name, role, runs }: Omit<UpgradeStep, 'canary'>): UpgradeStep => ({
      name,
      role,
      runs,
      canary: isCanary,
    })

  return [...canaries.map(toStep(true)), ...otherMembers.map(toStep(false))]
}

export function upgradeOrderLines({
  order,
  target,
}: {
  readonly order: readonly UpgradeStep[]
  readonly target: OsRelease
}): string[] {
  const { version, images } = target
  const targetName = version ?? images[0]?.digest.slice(0, 12) ?? ''

  const formatStep = ({ name, role, runs }: UpgradeStep): string =>
    `  ${sanitizeText(`${name} (${role}): ${runs ?? 'unknown'} → ${targetName}`)}`

  const canaryLines = order.filter(({ canary }) => canary).map(formatStep)
  const otherLines = order.filter(({ canary }) => !canary).map(formatStep)
  const heading = `${sanitizeText(targetName)} goes to every machine that boots from images, in this order:`
  if (canaryLines.length === 0 || otherLines.length === 0) return [heading, ...canaryLines, ...otherLines]
  return [
    heading,
    ...canaryLines,
    'then the rollout waits for `muster rollout resume`, and continues:',
    ...otherLines,
  ]
}
