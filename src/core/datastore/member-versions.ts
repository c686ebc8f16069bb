/** Reads and compares the k3s or k0s versions of the members. */

import type { NodeId } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { HostProblem } from '../base/problem.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, isSlotless } from '../consensus/heartbeats.ts'
import { planOf } from '../consensus/voters.ts'
import { minorsAhead } from '../kubernetes/data-version.ts'
import { parseK3sVersion } from '../kubernetes/settings.ts'
import { DOWNGRADE_FLAG, sortedVersions } from '../kubernetes/version-change.ts'
import type { SkewContext } from '../kubernetes/version-skew.ts'
import { isImageOf, osRolloutStepOf } from '../plan/os.ts'
import { isServer, nameOf, type Plan } from '../plan/plan.ts'
import { restartError } from '../plan/revisions.ts'
import { snapshotBeingRestored } from '../plan/rollback-restore.ts'
import { rolloutOf } from '../plan/rollout.ts'
import type { NodeState } from '../state.ts'

/** Returns the k3s or k0s version that a member runs, or null if it is unknown. */
export function distributionVersionOf(state: NodeState, plan: Plan, id: NodeId): string | null {
  if (plan.settings.k3s === null) return null
  if (id === state.id) return state.distribution.version
  const reportedVersion = state.heartbeats.view.nodes.get(id)?.distributionVersion
  if (reportedVersion !== undefined) return reportedVersion

  // A new leader knows no version for a machine that is off. A server can use the Kubernetes Node instead, except with
  // k0s, whose kubelet does not report the full release name.
  const name = nameOf(plan, id)
  const kubeletVersion = state.distribution.nodes.find((node) => node.name === name)?.version ?? ''
  return parseK3sVersion(kubeletVersion) === null ? null : kubeletVersion
}

const liveServers = ({ state, now }: StateAt, plan: Plan): NodeId[] =>
  plan.datastore.members.filter((id) => isAlive(state, id, now))

const listVersions = (state: NodeState, plan: Plan, ids: readonly NodeId[]): string[] =>
  ids.flatMap((id) => distributionVersionOf(state, plan, id) ?? [])

/** Returns the versions of the reachable servers in the datastore, oldest first. */
export const serverVersions = (view: StateAt, plan: Plan): string[] =>
  sortedVersions(listVersions(view.state, plan, liveServers(view, plan)))

/** Returns what limits the versions that this machine may start. */
export function skewContext(view: StateAt): SkewContext {
  const { state } = view
  const plan = planOf(state)
  if (plan === null || plan.datastore.members.length === 0) {
    const snapshotVersion = plan !== null && snapshotBeingRestored(plan) !== null ? plan.os?.before : null
    return { membership: 'member', serverVersions: [], ...(snapshotVersion != null && { snapshotVersion }) }
  }

  const { nodes } = state.heartbeats.view
  const otherServers = liveServers(view, plan).filter((id) => id !== state.id)
  if (plan.datastore.members.includes(state.id)) {
    // Only ready servers count, so that the servers never keep each other from starting after a power cut.
    const readyServers = otherServers.filter((id) => nodes.get(id)?.stage === 'ready')
    // Until this server has heard from another one, it cannot tell whether its own older binary is still in use.
    const isUninformed = plan.datastore.members.length > 1 && otherServers.length === 0
    return {
      membership: 'member',
      serverVersions: listVersions(state, plan, readyServers),
      ...((isUninformed || mayBeOnTrial(state, plan)) && { forbidsSubstitute: true }),
    }
  }

  const role = isServer(plan, state.id) ? 'joining-server' : 'agent'
  return { membership: role, serverVersions: listVersions(state, plan, otherServers) }
}

/** Whether this machine may have booted a new OS image on trial. That trial must fail if the image's k3s is unusable. */
function mayBeOnTrial({ id, os: { observed } }: NodeState, plan: Plan): boolean {
  if (plan.os === null || plan.os.isBack || osRolloutStepOf(plan, id) === null) return false
  return observed === null || isImageOf(plan.os.target, observed.booted.digest)
}

/** Returns the command that brings all reachable members to the servers' minor version, or null if that is unknown. */
export function alignmentCommand(view: StateAt, plan: Plan): string | null {
  const newestServer = serverVersions(view, plan).at(-1)
  if (newestServer === undefined) return null

  const liveMembers = plan.members.map(({ id }) => id).filter((id) => isAlive(view.state, id, view.now))
  const liveVersions = sortedVersions(listVersions(view.state, plan, liveMembers))
  const target = liveVersions.findLast((version) => minorsAhead(version, newestServer) === 0) ?? newestServer

  const args = ['muster', plan.settings.distribution, 'upgrade', target]
  if (target !== liveVersions.at(-1)) args.push(DOWNGRADE_FLAG)
  if (restartError(plan) !== null) args.push('--accept-downtime')
  return args.join(' ')
}

/** Reports members that run different versions while the settings specify none, and no rollout explains it. */
export function mixedVersionProblems(view: StateAt, plan: Plan): HostProblem[] {
  const { state, now } = view
  if (plan.settings.k3s?.version !== null || isUpgrading(view, plan)) return []

  const namesByVersion = new Map<string, string[]>()
  for (const { id, name } of plan.members) {
    const version = isAlive(state, id, now) ? distributionVersionOf(state, plan, id) : null
    if (version === null) continue
    const group = namesByVersion.get(version) ?? []
    group.push(name)
    namesByVersion.set(version, group)
  }

  const command = namesByVersion.size > 1 ? alignmentCommand(view, plan) : null
  if (command === null) return []

  const kind = plan.settings.distribution
  const versions = sortedVersions([...namesByVersion.keys()])
  const groups = versions.map((version) => `${version} on ${joinNames(namesByVersion.get(version) ?? [])}`)
  const hasOneMinor = minorsAhead(versions.at(-1) ?? '', versions[0] ?? '') === 0
  return [
    {
      code: 'distribution.mixed-versions',
      severity: hasOneMinor ? 'info' : 'warning',
      message: `the machines run different versions of ${kind}: ${groups.join('; ')}`,
      hint: `run \`${command}\`. If ${kind} is part of your OS image, give all machines the same image instead`,
    },
  ]
}

function isUpgrading({ state, now }: StateAt, plan: Plan): boolean {
  if (rolloutOf(plan, 'settings') !== null || plan.act?.kind === 'run') return true

  const imageRollout = rolloutOf(plan, 'image')
  if (imageRollout === null || imageRollout.state === 'aborted') return false
  return imageRollout.left.some((id) => isAlive(state, id, now) && !isSlotless(state, id))
}
