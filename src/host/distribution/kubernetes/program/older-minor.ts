/**
 * Prevents a Kubernetes minor version downgrade when the settings stop specifying a version, or the OS falls back to an
 * older image. The servers cannot check this in advance, because only the machine knows its preinstalled version.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { isStepBack } from '../../../../core/plan/revisions.ts'
import type { Revision } from '../../../../core/plan/settings-rollout.ts'
import { writeDurably } from '../../../base/files/durable-file.ts'
import { failure } from '../../datastore-problems.ts'
import type { LastStart } from '../start/last-start.ts'
import type { PreparedProgram } from './preparation.ts'

export function unlessOlderMinor(
  kind: KubernetesKind,
  prepared: PreparedProgram,
  { revision, settings }: Revision,
  last: LastStart | null,
): PreparedProgram {
  const { program } = prepared
  // Check for a Kubernetes downgrade only if the cluster settings have changed and now specify no version.
  // FallbackGuard handles the other cause of downgrades, which is booting an older OS image.
  if (program === null || settings.version !== null || last === null || last.revision === revision) {
    return prepared
  }
  if (!isStepBack(last.k3s, program.version)) return prepared
  const { problem } = failure(
    `${kind}.wrong-version`,
    `the settings specify no version, and ${program.path} is ${kind} ${program.version}: an older minor version than ${last.k3s}, which this machine ran before`,
    `an older minor version may be unable to read the newer version’s data. Install ${last.k3s} or later on all machines with \`muster ${kind} upgrade ./${kind}\``,
  )
  return { program: null, problem }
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
  readonly #state: string
  readonly #isStandIn: boolean

  constructor(kind: KubernetesKind, state: string, isStandIn: boolean) {
    this.#kind = kind
    this.#state = state
    this.#isStandIn = isStandIn
  }

  /**
   * Chooses a replacement if the k3s or k0s binary in the OS image (`own`) would downgrade Kubernetes. Returns the
   * previously used binary (`ran`), an error if that binary is unavailable, or null if no replacement is needed.
   */
  inPlaceOf(own: PreparedProgram, ran: PreparedProgram | undefined, last: LastStart): PreparedProgram | null {
    const { program } = own
    if (program === null || !isStepBack(last.k3s, program.version)) return null
    const kind = this.#kind
    const note = join(this.#state, `refused-${program.version.replaceAll('/', '-')}`)
    if (!this.#isStandIn && !existsSync(note)) return null
    // Record on disk that this older version must not run. If the write fails, it is still blocked until the next boot.
    if (!this.hasRefused) void writeDurably(note, '').catch(() => undefined)
    this.hasRefused = true
    if (ran?.program != null) return ran
    const { problem } = failure(
      `${kind}.wrong-version`,
      `this machine fell back to an OS image with ${kind} ${program.version}, an older minor version than ${last.k3s}, which it ran before. Kubernetes does not start until this machine has ${last.k3s} again, from a server or a download`,
      `an older minor version may be unable to read the newer version’s data. If no other server runs, choose "recovery" in this machine’s boot menu, and run \`muster boot restore\`. To start the older version anyway, delete ${note}, and choose "passive" in the boot menu`,
    )
    return { program: null, problem }
  }
}
