/** Changes the cluster's Kubernetes manifests. A change takes effect on all servers at once, without a rollout. */
import {
  kubernetesSettingsSchema,
  MANIFESTS_MAX,
  type Manifest,
  manifestsOf,
  sameManifests,
  withManifests,
} from '../../kubernetes/settings.ts'
import type { Command } from '../commands.ts'
import type { Plan } from '../plan.ts'
import { type CommandRefusal, refusal } from './refusal.ts'

/** Adds, replaces or removes one manifest. A replaced manifest keeps its position in the list. */
export function changeManifest(
  plan: Plan,
  { name, file }: Extract<Command, { verb: 'manifest' }>,
): Plan['settings'] | CommandRefusal {
  const manifests = manifestsOf(plan.settings.k3s)
  const position = manifests.findIndex((manifest) => manifest.name === name)

  if (file !== null) {
    return settingsWithManifests(
      plan,
      manifests.toSpliced(position < 0 ? manifests.length : position, 1, { name, ...file }),
    )
  }
  if (position >= 0) return settingsWithManifests(plan, manifests.toSpliced(position, 1))
  return refusal(
    `the cluster has no manifest called ${name}`,
    'see `muster config print --plan` for the manifest names',
  )
}

/** Replaces all manifests. To prevent lost updates, this fails if a manifest changed after plan index `seenIndex`. */
export function changeManifests(
  plan: Plan,
  manifests: readonly Manifest[],
  seenIndex: number,
): Plan['settings'] | CommandRefusal {
  if (sameManifests(manifests, manifestsOf(plan.settings.k3s))) return plan.settings
  if (plan.history.some(({ cause, index }) => cause === 'manifest' && index > seenIndex)) {
    return refusal(
      'somebody else changed a manifest in the meantime',
      'run the command again to apply your change to the latest version',
    )
  }

  return settingsWithManifests(plan, manifests)
}

function settingsWithManifests(
  { settings, datastore }: Plan,
  manifests: readonly Manifest[],
): Plan['settings'] | CommandRefusal {
  if (settings.k3s === null) {
    return refusal(
      `the distribution is ${settings.distribution}, which does not support manifests`,
      'create a cluster with k3s or k0s to run apps',
    )
  }
  if (datastore.remains !== null) {
    return refusal(
      'cannot change manifests while the datastore is being rebuilt',
      'wait until `muster status` shows that the cluster is ready, then repeat the command',
      true,
    )
  }

  const k3s = withManifests(settings.k3s, manifests)
  if (kubernetesSettingsSchema.safeParse(k3s).success) return { ...settings, k3s }
  return refusal(
    manifests.length > MANIFESTS_MAX
      ? `a cluster can have at most ${MANIFESTS_MAX} manifests`
      : 'adding this manifest’s name and URL would exceed the size limit of the cluster’s settings',
    'put several apps into one manifest, or remove a manifest',
  )
}
