/** Detects whether new settings would downgrade the running version of k3s or k0s. */
import type { Explanation } from '../base/problem.ts'
import { type KubernetesSettings, parseK3sVersion } from './settings.ts'

type BinarySettings = Pick<KubernetesSettings, 'version' | 'artefacts'>

export const DOWNGRADE_FLAG = '--allow-downgrade'

/**
 * Returns an error if the new settings may downgrade k3s or k0s. Unsetting the version counts too, because machines
 * then return to their preinstalled binary, which may be older.
 * @param runningVersions the k3s or k0s versions that the machines may currently be running
 */
export function findDowngrade(
  current: BinarySettings,
  desired: BinarySettings,
  runningVersions: readonly string[],
): Explanation | null {
  const { version, artefacts } = desired
  if (version !== null) {
    const newerVersion =
      version === current.version
        ? undefined
        : runningVersions.find((runningVersion) => isOlder(version, runningVersion))
    if (newerVersion === undefined) return null

    return {
      message: `${version} is older than ${newerVersion}, which the cluster runs`,
      hint: `keep the newer version; or add ${DOWNGRADE_FLAG} to downgrade`,
    }
  }

  const currentVersion = current.version ?? runningVersions[0] ?? 'the running version'
  if (artefacts.length > 0) {
    const isChanged = ({ arch, sha256 }: BinarySettings['artefacts'][number]): boolean =>
      !current.artefacts.some((artefact) => artefact.arch === arch && artefact.sha256 === sha256)

    if (!artefacts.some(isChanged)) return null
    return {
      message: `distribution.download names another binary, but without distribution.version muster cannot tell whether it is older than ${currentVersion}`,
      hint: `set distribution.version to the new binary’s version; or add ${DOWNGRADE_FLAG} to accept a possible downgrade`,
    }
  }

  if (current.version === null && current.artefacts.length === 0) return null
  return {
    message: `without distribution.version and distribution.download each machine runs its preinstalled binary, which may be older than ${currentVersion}`,
    hint: `keep these keys; or add ${DOWNGRADE_FLAG} to accept a possible downgrade`,
  }
}

/** Sorts versions from the oldest to the newest. */
export const sortedVersions = (versions: readonly string[]): string[] =>
  [...versions].sort((a, b) => Number(isOlder(b, a)) - Number(isOlder(a, b)))

/** Whether `version` is older than `other`. A release candidate is older than its release. */
function isOlder(version: string, other: string): boolean {
  const a = parseK3sVersion(version)
  const b = parseK3sVersion(other)
  if (a === null || b === null) return false

  const prereleaseOrder = Number(other.includes('-')) - Number(version.includes('-'))
  return (
    (a.major - b.major ||
      a.minor - b.minor ||
      a.patch - b.patch ||
      prereleaseOrder ||
      a.release - b.release) < 0
  )
}
