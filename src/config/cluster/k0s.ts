/** Reads the cluster-wide k0s settings from `muster.distribution:`. */
import type { VpnMode } from '../../core/base/settings.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { NO_LOCATION } from '../config-error.ts'
import {
  checkKubernetesArguments,
  mergeRoleArguments,
  readArtefacts,
  readImageArchives,
  readNodeRules,
  validateKubernetesSettings,
} from './k3s.ts'
import { type KubernetesInputs, readManifests } from './manifests.ts'
import { K0S_RANGES, rangesOverlap } from './mesh-range.ts'

/** The keys that only k3s supports, each with the reason why k0s does not. */
const K3S_ONLY_KEYS: Readonly<Record<string, string>> = {
  replace_args: 'k0s needs muster’s own arguments to form one cluster',
  replace_env: 'set PATH in env instead',
  'agent.replace_args': 'k0s needs muster’s own arguments to form one cluster',
  'agent.replace_env': 'set PATH in env instead',
  flannel: 'k0s comes with kube-router',
  registry: 'k0s has no built-in registry mirror',
  external_db: 'k0s servers run the datastore themselves',
  external_db_file: 'k0s servers run the datastore themselves',
  kubevip: 'k0s provides virtual IPs with keepalived, which is set up in the k0s configuration',
}

export function readK0sSettings(
  inputs: KubernetesInputs,
  vpn: { readonly mode: VpnMode; readonly cidr: string },
): KubernetesSettings | null {
  const { muster, errors } = inputs
  const distribution = muster.values.distribution ?? {}
  const errorCountBefore = errors.length

  for (const [key, reason] of Object.entries(K3S_ONLY_KEYS)) {
    if (!muster.isSet(`distribution.${key}`)) continue
    errors.push({
      ...muster.locationOf(`distribution.${key}`),
      key: `muster.distribution.${key}`,
      message: `this key cannot be used when distribution.kind is k0s: ${reason}`,
      hint: 'remove this key, or set distribution.kind to k3s',
    })
  }

  const settings: KubernetesSettings = {
    ...defaultKubernetesSettings(),
    version: distribution.version ?? null,
    artefacts: readArtefacts(inputs, (arch) => `k0s-${distribution.version ?? ''}-${arch}`),
    images: readImageArchives(inputs),
    ...readManifests(inputs, { kind: 'k0s' }),
    server: { ...mergeRoleArguments(distribution), replaceArgs: false, replaceEnv: false },
    agent: { ...mergeRoleArguments(distribution.agent ?? {}), replaceArgs: false, replaceEnv: false },
    rules: readNodeRules(inputs),
  }
  checkKubernetesArguments(inputs, 'k0s', settings)

  const overlappingRange =
    vpn.mode === 'none' ? undefined : K0S_RANGES.find(({ range }) => rangesOverlap(range, vpn.cidr))
  if (overlappingRange !== undefined) {
    const location = muster.locationOf('vpn.cidr')
    errors.push({
      ...(location.file === null ? { ...NO_LOCATION, key: 'muster.vpn.cidr' } : location),
      message: `${vpn.cidr} overlaps with ${overlappingRange.range}, which k0s uses for ${overlappingRange.what}`,
      hint: 'use another range: the mesh and the cluster must not share addresses',
    })
  }

  return validateKubernetesSettings(inputs, 'k0s', settings, errorCountBefore)
}
