/**
 * Tracks which revision of the k3s or k0s settings each node runs, and validates new revisions.
 *
 * In a rollout, `moved` lists the machines that are done, and `under` lists the agents in their step. `before` is the
 * previous revision, and each entry (layer) of `left` is another revision with the nodes that may still run it.
 */
import type { NodeId } from '../base/ids.ts'
import { type KubernetesSettings, parseK3sVersion, sameKubernetesSettings } from '../kubernetes/settings.ts'
import { isServer, type Plan } from './plan.ts'
import { tooFewServers } from './quorum.ts'
import { INTERRUPTED_ROLLOUTS_MAX, type Revision, type SettingsRollout } from './settings-rollout.ts'
import type { ObservedDistributionState } from './specs.ts'

export const revisionOf = ({ rollout }: Plan): number => rollout?.number ?? 0

export const newestSettings = (plan: Plan): Revision | null =>
  plan.settings.k3s === null ? null : { revision: revisionOf(plan), settings: plan.settings.k3s }

/** Returns the unfinished settings rollout, even if it is paused or halted. */
export const settingsUnderWay = ({
  rollout,
}: Plan): (SettingsRollout & { readonly before: Revision }) | null =>
  rollout === null || rollout.before === null ? null : { ...rollout, before: rollout.before }

export function runsNewestSettings(plan: Plan, observed: ObservedDistributionState): boolean {
  const target = newestSettings(plan)
  if (target === null) return true

  const { version } = target.settings
  return observed.revision === target.revision && (version === null || observed.version === version)
}

export function revisionsInUse(plan: Plan): Revision[] {
  const target = newestSettings(plan)
  const rollout = settingsUnderWay(plan)
  return [
    ...(target === null ? [] : [target]),
    ...(rollout?.left ?? []),
    ...(rollout ? [rollout.before] : []),
  ]
}

/**
 * Returns the settings revision that a node should run. A node keeps its revision until the rollout reaches it. A
 * server that has not joined the datastore gets the newest revision, because the old settings may prevent its join.
 */
export function findRevision(plan: Plan, node: NodeId): Revision | null {
  const target = newestSettings(plan)
  const rollout = settingsUnderWay(plan)
  if (target === null || rollout === null || hasRolloutReached(plan, node)) return target
  return rollout.left.find(({ nodes }) => nodes.includes(node)) ?? rollout.before
}

/** Whether a settings rollout has reached this node. A server counts only once it has finished its update. */
export function hasRolloutReached(plan: Plan, node: NodeId): boolean {
  const rollout = settingsUnderWay(plan)
  if (rollout === null || rollout.moved.includes(node) || rollout.under.includes(node)) return true
  return isServer(plan, node) && !plan.datastore.members.includes(node)
}

export const serversToUpdate = (plan: Plan): NodeId[] =>
  plan.datastore.members.filter((id) => !hasRolloutReached(plan, id))

export function agentsToUpdate(plan: Plan): NodeId[] {
  const rollout = settingsUnderWay(plan)
  if (rollout === null) return []
  return plan.members
    .filter(({ id, role }) => role === 'agent' && !rollout.moved.includes(id))
    .map(({ id }) => id)
}

/** Whether a running settings rollout has updated every server with datastore data, and no agent is in its step. */
export function hasOnlyAgentsLeft(plan: Plan): boolean {
  const rollout = settingsUnderWay(plan)
  if (rollout?.state !== 'running' || rollout.under.length > 0) return false

  const { remains, members } = plan.datastore
  return (remains?.nodes ?? members).every((id) => rollout.moved.includes(id))
}

export const isSettingsDeferred = (plan: Plan): boolean =>
  plan.rollout?.isDeferred === true && hasOnlyAgentsLeft(plan)

/** Returns the revisions that only the agents of a deferred rollout may still run, newest first, with those agents. */
export function laggingLayers(plan: Plan): SettingsRollout['left'] {
  const rollout = settingsUnderWay(plan)
  if (rollout === null) return []

  const { before, left: olderRevisions, number } = rollout
  const agents = agentsToUpdate(plan)
  const layers = olderRevisions.map((layer) => ({
    ...layer,
    nodes: layer.nodes.filter((id) => agents.includes(id)),
  }))
  const olderLayers = layers.filter(({ revision, nodes }) => revision < before.revision && nodes.length > 0)
  if (rollout.isDeferred !== true) return olderLayers

  // An agent whose step was interrupted may run either revision, so it is listed in both layers.
  const newerLayers = layers.filter(({ revision }) => revision > before.revision && revision < number)
  const agentsOnPrevious = agents.filter((id) => !olderLayers.some(({ nodes }) => nodes.includes(id)))
  return [...newerLayers, { ...before, nodes: agentsOnPrevious }, ...olderLayers].filter(
    ({ nodes }) => nodes.length > 0,
  )
}

/** Returns the revisions that a server may be running. */
export function revisionsOfServers(plan: Plan): Revision[] {
  const oldestRevision = isSettingsDeferred(plan) ? revisionOf(plan) : (plan.rollout?.before?.revision ?? 0)
  return revisionsInUse(plan).filter(
    ({ revision }) => revision >= oldestRevision && (revision !== revisionOf(plan) || isNewestInUse(plan)),
  )
}

/** Returns an error if a running settings rollout now has too few servers to restart one without downtime. */
export function rolloutDowntimeError(plan: Plan): string | null {
  const rollout = settingsUnderWay(plan)
  if (rollout?.state !== 'running' || rollout.acceptDowntime || serversToUpdate(plan).length === 0) {
    return null
  }
  return restartError(plan)
}

/** Returns why restarting a server would cause downtime, or null if there are enough servers. */
export function restartError({ settings, datastore: { members } }: Plan): string | null {
  // Choose the wording of the error. With two servers and an external datastore, restarting one server does not take
  // the Kubernetes API down.
  const isApiStillUp = settings.k3s?.external === true && members.length > 1
  const consequence = isApiStillUp
    ? 'only one is left while the other restarts'
    : 'the API is down while one restarts'
  return tooFewServers(members.length, consequence)
}

export interface KubernetesChange {
  readonly settings: KubernetesSettings
  readonly acceptDowntime: boolean
}

export function kubernetesChangeError(
  plan: Plan,
  { settings, acceptDowntime }: KubernetesChange,
): string | null {
  const current = plan.settings.k3s
  if (current === null) return `the distribution is ${plan.settings.distribution}, which has no such settings`

  const { clusterId, remains } = plan.datastore
  if (remains !== null) return 'the datastore is being rebuilt'
  if (clusterId === null) return null
  if (settings.external !== current.external) {
    return 'an existing cluster cannot switch between an embedded and an external datastore'
  }

  const tooFewServersError = restartError(plan)
  if (tooFewServersError !== null && !acceptDowntime && !sameKubernetesSettings(settings, current)) {
    return `${tooFewServersError}: accept the downtime with --accept-downtime, or add servers first`
  }

  const rollout = isSettingsDeferred(plan) ? null : settingsUnderWay(plan)
  if (isRotatingServers(plan) && !sameKubernetesSettings(settings, current)) {
    return 'the secrets are being rotated: let that finish first'
  }
  if (
    rollout !== null &&
    isNewestInUse(plan) &&
    countOlderLayers(plan, rollout) >= INTERRUPTED_ROLLOUTS_MAX
  ) {
    return `${INTERRUPTED_ROLLOUTS_MAX} rollouts are already unfinished: let one finish, or remove the nodes that hold it up`
  }

  return settings.version === null ? null : versionError(plan, settings.version)
}

/**
 * Whether a token rotation rules out new settings. Once it has been deferred, every server has the new secret, and a
 * returning agent may need a correction of the settings that it missed.
 */
const isRotatingServers = (plan: Plan): boolean =>
  settingsUnderWay(plan)?.rotates === true && plan.rollout?.isDeferred !== true

/**
 * Returns the settings that the unfinished rollout replaces. A deferred token rotation must not hide the last change.
 */
export function replacedSettings(plan: Plan): KubernetesSettings | null {
  const rollout = settingsUnderWay(plan)
  return rollout === null || (rollout.rotates && rollout.isDeferred === true) ? null : rollout.before.settings
}

/** Returns a hint on how to leave the unfinished settings rollout. A rollback is named only if it is possible. */
export function settingsRolloutExitHint(plan: Plan): string {
  if (isRotatingServers(plan)) {
    return 'let the token rotation finish; if it waits for a machine that will not return, run `muster node remove NAME`'
  }
  const settings = replacedSettings(plan)
  return settings !== null && kubernetesChangeError(plan, { settings, acceptDowntime: true }) === null
    ? 'return all machines to the previous settings with `muster rollout rollback --settings`'
    : 'roll out corrected settings with `muster config edit`'
}

const countOlderLayers = (plan: Plan, { left: olderRevisions }: SettingsRollout): number =>
  olderRevisions.filter(({ revision }) => revision !== revisionOf(plan)).length

/** Records that these nodes may already run the new Kubernetes settings, although their update was interrupted. */
export function withNodesOnNewestSettings(
  plan: Plan,
  rollout: SettingsRollout,
  nodes: readonly NodeId[],
): SettingsRollout {
  const target = newestSettings(plan)
  if (target === null) return rollout

  const recordedNodes = rollout.left.find(({ revision }) => revision === target.revision)?.nodes ?? []
  const otherLayers = rollout.left.filter(({ revision }) => revision !== target.revision)
  return {
    ...rollout,
    left: [{ ...target, nodes: [...new Set([...nodes, ...recordedNodes])] }, ...otherLayers],
  }
}

/** Whether any node may already be running the newest Kubernetes settings in the plan. */
export function isNewestInUse(plan: Plan): boolean {
  const rollout = settingsUnderWay(plan)
  if (rollout === null) return true
  if (rollout.moved.length > 0 || rollout.under.length > 0 || plan.act !== null) return true
  if (rollout.left.some(({ revision }) => revision === rollout.number)) return true
  // A joining server gets the newest Kubernetes settings, and may have started with them even if its join failed.
  return plan.datastore.aborted.some((id) => isServer(plan, id))
}

/**
 * Whether a token rotation has begun, but no server other than `self` can have changed the k3s token yet. The previous
 * token then still decrypts the datastore.
 */
export const isRotationPending = (plan: Plan, self: NodeId): boolean =>
  settingsUnderWay(plan)?.rotates === true &&
  !isNewestInUse(plan.act?.node === self ? { ...plan, act: null } : plan)

/** Rejects skipping a minor version. Also rejects a minor downgrade, because the data may have been migrated. */
function versionError(plan: Plan, desiredVersion: string): string | null {
  const { distribution } = plan.settings
  if (parseK3sVersion(desiredVersion)?.kind !== distribution) {
    return `${desiredVersion} is not a version of ${distribution}`
  }

  for (const { revision, settings } of revisionsOfServers(plan)) {
    const error =
      settings.version === null
        ? preinstalledVersionError(plan, revision, desiredVersion)
        : minorVersionStepError(settings.version, desiredVersion)
    if (error !== null) return error
  }
  return null
}

/**
 * Rejects an upgrade that may skip a minor version on machines that still run their preinstalled binary. For example,
 * while a rollout of 1.31 is unfinished, 1.32 must wait because some machines may still run 1.30.
 */
function preinstalledVersionError(plan: Plan, revision: number, desiredVersion: string): string | null {
  const pendingVersion = newestSettings(plan)?.settings.version ?? null
  const from = pendingVersion === null ? null : parseK3sVersion(pendingVersion)
  const to = parseK3sVersion(desiredVersion)
  if (from === null || to === null || !isNewestInUse(plan) || minorDistance(from, to) <= 0) return null

  const isAnyNodeBehind = plan.members.some(({ id }) => findRevision(plan, id)?.revision === revision)
  return isAnyNodeBehind
    ? `some machines may not have ${pendingVersion} yet, which must come before ${desiredVersion}: let that rollout finish, or remove the machines that hold it up`
    : null
}

export function minorVersionStepError(currentVersion: string, desiredVersion: string): string | null {
  const from = parseK3sVersion(currentVersion)
  const to = parseK3sVersion(desiredVersion)
  if (from === null || to === null) return null

  const distance = minorDistance(from, to)
  if (distance > 1) {
    return `${desiredVersion} skips a minor version: upgrade from ${currentVersion} to ${from.major}.${from.minor + 1} first`
  }
  if (distance < 0) {
    return `${desiredVersion} is an older minor version than ${currentVersion}: a downgrade requires restoring an earlier snapshot`
  }
  return null
}

export function isMinorDowngrade(currentVersion: string, desiredVersion: string): boolean {
  const from = parseK3sVersion(currentVersion)
  const to = parseK3sVersion(desiredVersion)
  return from !== null && to !== null && minorDistance(from, to) < 0
}

/** Returns the distance between two minor versions. It is infinite if the major versions differ. */
function minorDistance(
  from: { readonly major: number; readonly minor: number },
  to: { readonly major: number; readonly minor: number },
): number {
  if (from.major === to.major) return to.minor - from.minor
  return to.major > from.major ? Number.POSITIVE_INFINITY : Number.NEGATIVE_INFINITY
}
