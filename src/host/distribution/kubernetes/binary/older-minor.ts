/**
 * Prevents a Kubernetes minor version downgrade when the settings stop specifying a version, or the OS falls back to an
 * older image. The servers cannot check this in advance, because only the machine knows its preinstalled version.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { isMinorDowngrade } from '../../../../core/plan/revisions.ts'
import type { Revision } from '../../../../core/plan/settings-rollout.ts'
import { writeDurably } from '../../../base/files/durable-file.ts'
import { datastoreError } from '../../datastore-problems.ts'
import type { LastStart } from '../start/last-start.ts'
import type { PreparedBinary } from './preparation.ts'

/** Returns `prepared`, or a problem in its place if the binary has an older minor version than the last start. */
export function unlessOlderMinor(
  kind: KubernetesKind,
  prepared: PreparedBinary,
  { revision, settings }: Revision,
  previousStart: LastStart | null,
): PreparedBinary {
  const { installedBinary: binary } = prepared
  // Check for a Kubernetes downgrade only if the cluster settings have changed and now specify no version.
  // FallbackGuard handles the other cause of downgrades, which is booting an older OS image.
  if (
    binary === null ||
    settings.version !== null ||
    previousStart === null ||
    previousStart.revision === revision
  ) {
    return prepared
  }
  if (!isMinorDowngrade(previousStart.k3s, binary.version)) return prepared

  const { problem } = datastoreError(
    `${kind}.wrong-version`,
    `the settings specify no version, and ${binary.path} is ${kind} ${binary.version}: an older minor version than ${previousStart.k3s}, which this machine ran before`,
    `an older minor version may be unable to read the newer version’s data. Install ${previousStart.k3s} or later on all machines with \`muster ${kind} upgrade ./${kind}\``,
  )
  return { installedBinary: null, problem }
}

/**
 * Prevents a Kubernetes downgrade when the machine unexpectedly boots an earlier OS image with an older k3s or k0s. The
 * machine runs the newer version if it can obtain it, and otherwise does not start Kubernetes. A deliberate OS rollback
 * may downgrade Kubernetes, except to a version that this class has rejected before.
 */
export class FallbackGuard {
  /**
   * Whether the k3s or k0s in the booted OS image is too old to use, so that muster must download the version that this
   * machine ran before.
   */
  hasRefused = false
  readonly #kind: KubernetesKind
  readonly #stateDirectory: string
  readonly #isFallbackBoot: boolean

  constructor(kind: KubernetesKind, stateDirectory: string, isFallbackBoot: boolean) {
    this.#kind = kind
    this.#stateDirectory = stateDirectory
    this.#isFallbackBoot = isFallbackBoot
  }

  /**
   * Chooses a replacement if the k3s or k0s binary in the OS image would downgrade Kubernetes. Returns the previously
   * used binary, an error if that binary is unavailable, or null if no replacement is needed.
   */
  replacementFor(
    osBinary: PreparedBinary,
    previousBinary: PreparedBinary | undefined,
    previousStart: LastStart,
  ): PreparedBinary | null {
    const { installedBinary: binary } = osBinary
    if (binary === null || !isMinorDowngrade(previousStart.k3s, binary.version)) return null

    const kind = this.#kind
    const recordPath = join(this.#stateDirectory, `refused-${binary.version.replaceAll('/', '-')}`)
    if (!this.#isFallbackBoot && !existsSync(recordPath)) return null

    // Record on disk that this older version must not run. If the write fails, it is still blocked until the next boot.
    if (!this.hasRefused) void writeDurably(recordPath, '').catch(() => undefined)
    this.hasRefused = true
    if (previousBinary?.installedBinary != null) return previousBinary

    const { problem } = datastoreError(
      `${kind}.wrong-version`,
      `this machine fell back to an OS image with ${kind} ${binary.version}, an older minor version than ${previousStart.k3s}, which it ran before. Kubernetes does not start until this machine has ${previousStart.k3s} again, from a server or a download`,
      `an older minor version may be unable to read the newer version’s data. If no other server runs, choose "recovery" in this machine’s boot menu, and run \`muster boot restore\`. To start the older version anyway, delete ${recordPath}, and choose "passive" in the boot menu`,
    )
    return { installedBinary: null, problem }
  }
}
