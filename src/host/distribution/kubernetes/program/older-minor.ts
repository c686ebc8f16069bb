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
  // This function prevents a Kubernetes downgrade when changed settings no longer pin a version. Skip the check if the
  // settings are unchanged: an older binary then comes from an older OS image, which FallbackGuard handles.
  if (program === null || settings.version !== null || last === null || last.revision === revision)
    return prepared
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
 * machine runs the newer version if it can obtain it, and otherwise does not start Kubernetes.
 *
 * The rollback of a failed OS upgrade may normally downgrade Kubernetes. A version that was rejected once is recorded
 * in a file, so that it stays rejected even if such a rollback later returns to the same image.
 */
export class FallbackGuard {
  /**
   * Whether the OS image's k3s or k0s was rejected as a downgrade. muster must then fetch the version that ran last.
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
   * Returns null unless the OS image's k3s or k0s binary (`own`) is rejected as a downgrade. In that case, returns the
   * newer binary that ran before (`ran`), or a problem if that binary is unavailable.
   */
  inPlaceOf(own: PreparedProgram, ran: PreparedProgram | undefined, last: LastStart): PreparedProgram | null {
    const { program } = own
    if (program === null || !isStepBack(last.k3s, program.version)) return null
    const kind = this.#kind
    const note = join(this.#state, `refused-${program.version.replaceAll('/', '-')}`)
    if (!this.#isStandIn && !existsSync(note)) return null
    // Ignore a failure to record the rejected version, because the downgrade is still prevented during this boot.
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
