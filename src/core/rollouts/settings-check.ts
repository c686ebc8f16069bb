/** Validates new settings against the running versions and existing data. plan/revisions.ts has further checks. */

import type { Explanation } from '../base/problem.ts'
import { isKubernetes } from '../base/settings.ts'
import type { StateAt } from '../base/step.ts'
import { isAlive, reportedStatusOf } from '../consensus/heartbeats.ts'
import { alignmentCommand, serverVersions } from '../datastore/member-versions.ts'
import { BOOTSTRAP_FLAGS, type BootstrapFlag, bootstrapFlagValue } from '../kubernetes/bootstrap-flags.ts'
import { minorsAhead } from '../kubernetes/data-version.ts'
import { refusedKubeletArguments } from '../kubernetes/kubelet-arguments.ts'
import { etcdUpgradeError } from '../kubernetes/releases.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import { isServer, type Plan } from '../plan/plan.ts'
import { findRevision, isMinorDowngrade, minorVersionStepError, revisionsInUse } from '../plan/revisions.ts'
import { binaryArchitectureError } from './architecture-check.ts'
import { registrationError } from './registration-check.ts'

export function settingsError(view: StateAt, plan: Plan, settings: KubernetesSettings): Explanation | null {
  const unusableError = kubeletError(plan, settings) ?? binaryArchitectureError(view.state, plan, settings)
  if (unusableError !== null || plan.datastore.clusterId === null) return unusableError

  const desiredVersion = settings.version ?? preinstalledVersion(view, plan, settings)
  const error = desiredVersion === null ? null : versionError(view, plan, desiredVersion)
  if (error !== null) return error

  const fixedFlagError = plan.settings.distribution === 'k3s' ? bootstrapError(view, plan, settings) : null
  return fixedFlagError ?? registrationError(plan, settings)
}

/** Rejects a new argument that the kubelet refuses. An argument that is already in use must not block other changes. */
function kubeletError(plan: Plan, desired: KubernetesSettings): Explanation | null {
  const { distribution } = plan.settings
  if (!isKubernetes(distribution)) return null

  for (const role of ['server', 'agent'] as const) {
    const listRefusedArguments = (settings: KubernetesSettings) =>
      refusedKubeletArguments(distribution, settings[role].args)

    const existingRefusals = revisionsInUse(plan).flatMap(({ settings }) => listRefusedArguments(settings))
    const newRefusal = listRefusedArguments(desired).find(({ message }) =>
      existingRefusals.every((existing) => existing.message !== message),
    )
    if (newRefusal !== undefined) return { message: newRefusal.message, hint: newRefusal.hint }
  }
  return null
}

const SKIPPED_VERSION_HINT =
  'upgrade to the intermediate version first; `muster status` shows each machine’s version if they differ'
const DOWNGRADE_HINT =
  'an older minor version may not be able to read the current datastore. Finish the upgrade instead: fix the error that `muster rollout status` shows, then run `muster rollout resume`. You can also try another patch release of the newer version'

/**
 * If the new settings would switch the machines back to their preinstalled k3s or k0s binary, returns its version.
 * Returns null otherwise, or if the version is unknown.
 */
function preinstalledVersion(
  { state }: StateAt,
  plan: Plan,
  { artefacts }: KubernetesSettings,
): string | null {
  if (plan.settings.k3s?.version == null || artefacts.length > 0) return null

  const versions = plan.members.flatMap(({ id }) => {
    const assigned = findRevision(plan, id)
    const report = reportedStatusOf(state, id)?.distribution
    const usesPreinstalled = assigned?.settings.version === null && assigned.settings.artefacts.length === 0
    return usesPreinstalled && report?.revision === assigned.revision ? (report.version ?? []) : []
  })
  return versions[0] ?? null
}

/** Checks that every node can safely go from the Kubernetes version that it actually runs to `desiredVersion`. */
function versionError(view: StateAt, plan: Plan, desiredVersion: string): Explanation | null {
  const { state, now } = view
  const newestServer = serverVersions(view, plan).at(-1)
  // An agent has no datastore, so it can go from any version to the minor version that the servers already run.
  const isServersMinor = newestServer !== undefined && minorsAhead(desiredVersion, newestServer) === 0

  for (const { id, name } of plan.members) {
    if (isServersMinor && !isServer(plan, id)) continue

    const isReachable = isAlive(state, id, now)
    const version = isReachable ? (reportedStatusOf(state, id)?.distribution?.version ?? null) : null
    const versionStepError = version === null ? null : minorVersionStepError(version, desiredVersion)
    if (version !== null && versionStepError !== null) {
      return { message: `${name}: ${versionStepError}`, hint: stepHint(view, plan, version, desiredVersion) }
    }

    if (plan.settings.k3s?.external === true || !plan.datastore.members.includes(id)) continue
    // An unreachable server reports no Kubernetes version, so use the version that the plan assigns to it.
    const effectiveVersion = version ?? findRevision(plan, id)?.settings.version ?? null
    const etcdVersionError =
      effectiveVersion === null ? null : etcdUpgradeError(effectiveVersion, desiredVersion)
    if (etcdVersionError !== null) {
      return { message: `${name}: ${etcdVersionError}`, hint: SKIPPED_VERSION_HINT }
    }
  }
  return null
}

function stepHint(view: StateAt, plan: Plan, version: string, desiredVersion: string): string {
  const differsFromServers = minorsAhead(version, serverVersions(view, plan).at(-1) ?? version) !== 0
  if (differsFromServers && plan.settings.k3s?.version === null) {
    return `first bring all machines to the servers’ version: \`${alignmentCommand(view, plan)}\``
  }
  return isMinorDowngrade(version, desiredVersion) ? DOWNGRADE_HINT : SKIPPED_VERSION_HINT
}

/**
 * Rejects changes to k3s flags that are fixed at bootstrap. For example, a new pod CIDR causes a crash loop, and
 * enabling encryption makes Secrets unreadable. Undoing such a change is allowed: a flag may return to a value that a
 * node still uses, or to its initial value if a server is unhealthy.
 */
function bootstrapError({ state }: StateAt, plan: Plan, { server }: KubernetesSettings): Explanation | null {
  const areServersReady = plan.datastore.members.every(
    (id) => reportedStatusOf(state, id)?.distribution?.ready === true,
  )
  const initialSettings = state.durable.genesis?.genesis.settings.k3s ?? null
  const allowedSettings = revisionsInUse(plan).map(({ settings }) => settings)
  if (!areServersReady && initialSettings !== null) allowedSettings.push(initialSettings)

  const isAllowedValue = (flag: BootstrapFlag): boolean =>
    allowedSettings.some(
      (settings) => bootstrapFlagValue(settings.server.args, flag) === bootstrapFlagValue(server.args, flag),
    )

  const flag = BOOTSTRAP_FLAGS.find((candidate) => !isAllowedValue(candidate))
  const [currentSettings] = allowedSettings
  if (flag === undefined || currentSettings === undefined) return null

  const currentValue = bootstrapFlagValue(currentSettings.server.args, flag)
  const desiredValue = bootstrapFlagValue(server.args, flag)
  return {
    message: `k3s accepts --${flag} only when a cluster is created: in this cluster it is ${currentValue}, and cannot become ${desiredValue}`,
    hint: `keep the current value, or create a new cluster with the new value and migrate your apps`,
  }
}
