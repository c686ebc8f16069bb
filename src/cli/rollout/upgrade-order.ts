/** Predicts and prints the order in which an OS upgrade reaches the machines. */

import type { OsRelease, RolloutPolicy } from '../../core/plan/os.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { plain } from '../terminal/plain.ts'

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
export function upgradeOrder({ nodes, cluster }: StatusDocument, { canary }: RolloutPolicy): UpgradeStep[] {
  const members = nodes.flatMap(({ id, name, role, os }) =>
    role === 'pending' ? [] : [{ id, name, role, runs: os.version ?? os.digest }],
  )
  const agents = members.filter(({ role }) => role === 'agent')
  const servers = members
    .filter(({ role }) => role === 'server')
    .sort((a, b) => Number(a.id === cluster.leader) - Number(b.id === cluster.leader))
  const first = [...agents, ...servers].slice(0, canary)
  const rest = [...servers, ...agents].filter((member) => !first.includes(member))

  const step =
    (isCanary: boolean) =>
    ({ name, role, runs }: Omit<UpgradeStep, 'canary'>): UpgradeStep => ({
      name,
      role,
      runs,
      canary: isCanary,
    })

  return [...first.map(step(true)), ...rest.map(step(false))]
}

export function upgradeOrderLines({
  order,
  target,
}: {
  readonly order: readonly UpgradeStep[]
  readonly target: OsRelease
}): string[] {
  const { version, images } = target
  const what = version ?? images[0]?.digest.slice(0, 12) ?? ''

  const lineOf = ({ name, role, runs }: UpgradeStep): string =>
    `  ${plain(`${name} (${role}): ${runs ?? 'unknown'} → ${what}`)}`

  const canaries = order.filter(({ canary }) => canary).map(lineOf)
  const others = order.filter(({ canary }) => !canary).map(lineOf)
  const head = `${plain(what)} goes to every machine that boots from images, in this order:`
  if (canaries.length === 0 || others.length === 0) return [head, ...canaries, ...others]
  return [head, ...canaries, 'then the rollout waits for `muster rollout resume`, and continues:', ...others]
}
