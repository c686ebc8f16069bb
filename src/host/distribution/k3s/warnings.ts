/** Collects warnings about k3s: an old version, expiring certificates and missing registry mirrors. */
import { dirname, join } from 'node:path'
import type { HostProblem } from '../../../core/base/problem.ts'
import { releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { expiryWarnings } from '../kubernetes/certificates/expiry.ts'
import { movedFileWarnings } from '../kubernetes/managed-files.ts'
import { releaseTooOld } from '../kubernetes/problems/warnings.ts'
import { ownerK3sSettings } from './drop-ins.ts'
import { kubeletDefaultsPath } from './kubelet-defaults.ts'
import type { K3sPaths } from './paths.ts'
import { missingMirrorsWarning } from './registry-mirrors.ts'
import { containerdDropInDirectories } from './repair.ts'

export async function k3sWarnings(
  { role, settings }: KubernetesSpec,
  paths: K3sPaths,
  version: string | null,
): Promise<HostProblem[]> {
  // The user can point k3s at another registries file with --private-registry.
  const registries =
    ownerK3sSettings(settings, role, paths.config).value('private-registry') ?? paths.registries
  const mirrorsWarning = settings.registry ? await missingMirrorsWarning(registries) : null
  const certificatePath =
    role === 'server' ? join(paths.server, 'tls/client-admin.crt') : join(paths.agent, 'client-kubelet.crt')

  return [
    ...movedFileWarnings(paths, managedDirectories(paths)),
    ...(await expiryWarnings(role, paths, certificatePath)),
    ...(mirrorsWarning === null ? [] : [mirrorsWarning]),
    ...(version === null || role === 'agent' ? [] : versionWarnings(settings.registry, version)),
  ]
}

const managedDirectories = (paths: K3sPaths): string[] => [
  `${paths.config}.d`,
  paths.agent,
  dirname(kubeletDefaultsPath(paths)),
  ...Object.values(containerdDropInDirectories(paths)),
]

function versionWarnings(isRegistryEnabled: boolean, version: string): HostProblem[] {
  const rotationReleases = releasesWithMissingFeature('token-rotation', version)
  const registryReleases = isRegistryEnabled ? releasesWithMissingFeature('registry', version) : null
  if (registryReleases !== null) {
    const limitation = 'has no embedded registry, which muster.distribution.registry needs'
    return [releaseTooOld('k3s', version, limitation, registryReleases, 'warning')]
  }

  const authenticationReleases = isRegistryEnabled
    ? releasesWithMissingFeature('registry-authentication', version)
    : null
  if (authenticationReleases !== null) {
    const risk =
      'may let anyone who reaches port 6443 pull cached images, including private ones, because muster.distribution.registry is enabled'
    return [releaseTooOld('k3s', version, risk, authenticationReleases, 'warning')]
  }

  if (rotationReleases === null) return []
  return [
    releaseTooOld(
      'k3s',
      version,
      'cannot rotate its tokens (`muster token rotate`)',
      rotationReleases,
      'info',
    ),
  ]
}
