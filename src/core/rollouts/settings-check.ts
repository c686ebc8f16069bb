/** Validates new settings against the running versions and existing data. plan/revisions.ts has further checks. */

import type { Explanation } from '../base/problem.ts'
import { isKubernetes } from '../base/settings.ts'
import type { StateAt } from '../base/step.ts'
import { factsOf, isAlive } from '../consensus/heartbeats.ts'
import { alignmentCommand, serverVersions } from '../datastore/member-versions.ts'
import { BOOTSTRAP_FLAGS, type BootstrapFlag, bootstrapValue } from '../kubernetes/bootstrap-flags.ts'
import { refusedKubeletArguments } from '../kubernetes/kubelet-arguments.ts'
import { etcdError } from '../kubernetes/releases.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import { minorsAhead } from '../kubernetes/version-skew.ts'
import { isServer, type Plan } from '../plan/plan.ts'
import { isStepBack, revisionFor, revisionsInUse, stepError } from '../plan/revisions.ts'
import { binaryArchitectureError } from './architecture-check.ts'

export function settingsError(view: StateAt, plan: Plan, settings: KubernetesSettings): Explanation | null {
  const unusable = kubeletError(plan, settings) ?? binaryArchitectureError(view.state, plan, settings)
  if (unusable !== null || plan.datastore.clusterId === null) return unusable
  const wanted = settings.version ?? preinstalledVersion(view, plan, settings)
  const error = wanted === null ? null : versionError(view, plan, wanted)
  if (error !== null) return error
  return plan.settings.distribution === 'k3s' ? bootstrapError(view, plan, settings) : null
}

/** Rejects a new argument that the kubelet refuses. An argument that is already in use must not block other changes. */
function kubeletError(plan: Plan, wanted: KubernetesSettings): Explanation | null {
  const { distribution } = plan.settings
  if (!isKubernetes(distribution)) return null

  for (const role of ['server', 'agent'] as const) {
    const refusedIn = (settings: KubernetesSettings) =>
      refusedKubeletArguments(distribution, settings[role].args)

    const known = revisionsInUse(plan).flatMap(({ settings }) => refusedIn(settings))
    const added = refusedIn(wanted).find(({ message }) => known.every((old) => old.message !== message))
    if (added !== undefined) return { message: added.message, hint: added.hint }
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
    const own = revisionFor(plan, id)
    const reported = factsOf(state, id)?.distribution
    const isOwn = own?.settings.version === null && own.settings.artefacts.length === 0
    return isOwn && reported?.revision === own.revision ? (reported.version ?? []) : []
  })
  return versions[0] ?? null
}

/** Checks that every node can safely go from the Kubernetes version that it actually runs to the `wanted` version. */
function versionError(view: StateAt, plan: Plan, wanted: string): Explanation | null {
  const { state, now } = view
  const newestServer = serverVersions(view, plan).at(-1)
  // An agent has no datastore, so it can go from any version to the minor version that the servers already run.
  const isServersMinor = newestServer !== undefined && minorsAhead(wanted, newestServer) === 0
  for (const { id, name } of plan.members) {
    if (isServersMinor && !isServer(plan, id)) continue
    const isHere = isAlive(state, id, now)
    const version = isHere ? (factsOf(state, id)?.distribution?.version ?? null) : null
    const step = version === null ? null : stepError(version, wanted)
    if (version !== null && step !== null) {
      return { message: `${name}: ${step}`, hint: stepHint(view, plan, version, wanted) }
    }
    if (plan.settings.k3s?.external === true || !plan.datastore.members.includes(id)) continue
    // An unreachable server reports no Kubernetes version, so use the version that the plan assigns to it.
    const last = version ?? revisionFor(plan, id)?.settings.version ?? null
    const etcd = last === null ? null : etcdError(last, wanted)
    if (etcd !== null) return { message: `${name}: ${etcd}`, hint: SKIPPED_VERSION_HINT }
  }
  return null
}

function stepHint(view: StateAt, plan: Plan, version: string, wanted: string): string {
  const differsFromServers = minorsAhead(version, serverVersions(view, plan).at(-1) ?? version) !== 0
  if (differsFromServers && plan.settings.k3s?.version === null) {
    return `first bring all machines to the servers’ version: \`${alignmentCommand(view, plan)}\``
  }
  return isStepBack(version, wanted) ? DOWNGRADE_HINT : SKIPPED_VERSION_HINT
}

/**
 * Rejects changes to k3s flags that are fixed at bootstrap. For example, a new pod CIDR causes a crash loop, and
 * enabling encryption makes Secrets unreadable. Undoing such a change is allowed: a flag may return to a value that a
 * node still uses, or to its initial value if a server is unhealthy.
 */
function bootstrapError({ state }: StateAt, plan: Plan, { server }: KubernetesSettings): Explanation | null {
  const isWell = plan.datastore.members.every((id) => factsOf(state, id)?.distribution?.ready === true)
  const initial = state.durable.genesis?.genesis.settings.k3s ?? null
  const known = revisionsInUse(plan).map(({ settings }) => settings)
  if (!isWell && initial !== null) known.push(initial)

  const isKnown = (flag: BootstrapFlag): boolean =>
    known.some((one) => bootstrapValue(one.server.args, flag) === bootstrapValue(server.args, flag))

  const flag = BOOTSTRAP_FLAGS.find((one) => !isKnown(one))
  const [now] = known
  if (flag === undefined || now === undefined) return null
  const current = bootstrapValue(now.server.args, flag)
  const wanted = bootstrapValue(server.args, flag)
  return {
    message: `k3s accepts --${flag} only when a cluster is created: in this cluster it is ${current}, and cannot become ${wanted}`,
    hint: `keep the current value, or create a new cluster with the new value and migrate your apps`,
  }
}
