/** Collects warnings about k0s: an old version, expiring certificates and outdated network settings. */
import { dirname, join } from 'node:path'
import { parseDocument } from 'yaml'
import * as z from 'zod'
import type { HostProblem } from '../../../core/base/problem.ts'
import { type ReleaseFeature, releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { expiryWarnings } from '../kubernetes/certificates/expiry.ts'
import type { StartContext } from '../kubernetes/distro.ts'
import { movedFileWarnings, readIfExists } from '../kubernetes/managed-files.ts'
import { noBalancer, outdatedNetworkSettings, releaseTooOld } from '../kubernetes/problems/warnings.ts'
import { K0S_CONFIG_HEADER, k0sClusterConfig } from './arguments.ts'
import type { K0sPaths } from './paths.ts'

export async function k0sWarnings(
  spec: KubernetesSpec,
  paths: K0sPaths,
  context: Pick<StartContext, 'machine' | 'version'>,
  arch: string = process.arch,
): Promise<HostProblem[]> {
  const { role, settings } = spec
  const { machine, version } = context
  const features: readonly (readonly [isNeeded: boolean, feature: ReleaseFeature, limitation: string])[] = [
    [true, 'settings', 'does not support the settings that muster generates, and does not start'],
    [
      machine.isTunnel,
      'pods-on-mesh',
      'does not let pods on different machines reach each other over the mesh',
    ],
    [arch === 'arm', 'balancer-on-arm', 'connects each agent only to the server that it joined through'],
  ]

  const missingFeatureProblems = features.flatMap(([isNeeded, feature, limitation]) => {
    const releases = isNeeded && role === 'server' ? releasesWithMissingFeature(feature, version) : null
    return releases === null || version === null
      ? []
      : [releaseTooOld('k0s', version, limitation, releases, feature === 'settings' ? 'error' : 'warning')]
  })

  const hasNoBalancer =
    role === 'agent' && arch === 'arm' && !settings.artefacts.some((artefact) => artefact.arch === 'arm')
  return [
    ...movedFileWarnings(paths, [join(dirname(paths.config), 'containerd.d')]),
    ...missingFeatureProblems.slice(0, 1),
    ...(hasNoBalancer ? [noBalancer()] : []),
    ...(role === 'agent' ? [] : await expiryWarnings(role, paths, join(paths.pki, 'admin.crt'))),
    ...(role === 'agent' || !(await isNetworkOutdated(spec, paths, context))
      ? []
      : [outdatedNetworkSettings('k0scontroller')]),
  ]
}

const networkSchema = z.object({ spec: z.object({ network: z.unknown() }) })

/** Whether k0s.yaml has outdated network settings. This can happen because updating muster does not restart k0s. */
async function isNetworkOutdated(
  spec: KubernetesSpec,
  { config }: K0sPaths,
  context: Pick<StartContext, 'machine' | 'version'>,
): Promise<boolean> {
  const text = await readIfExists(config)
  if (text === null || !text.startsWith(K0S_CONFIG_HEADER)) return false

  // An edit may have broken the file. That must not fail the reconcile pass, which goes on to rewrite the file.
  const currentConfig: unknown = parseDocument(text).toJS()
  const desiredConfig = k0sClusterConfig(spec, context)
  return serializeNetwork(currentConfig) !== serializeNetwork(desiredConfig)
}

/**
 * Serialises the network settings of k0s.yaml for comparison, without the MTU. A changed MTU needs no warning,
 * and takes effect at k0s' next start.
 */
function serializeNetwork(config: unknown): string | undefined {
  const network = networkSchema.safeParse(config).data?.spec.network
  return JSON.stringify(network, (key, value: unknown) => (/^(mtu|autoMTU)$/.test(key) ? undefined : value))
}
