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
  // Skip this downgrade check if the settings are unchanged. An older binary then comes from an OS rollback, which is
  // checked separately.
  if (program === null || settings.version !== null || last === null || last.revision === revision)
    return prepared
  if (!isStepBack(last.k3s, program.version)) return prepared
  const { problem } = failure(
    `${kind}.wrong-version`,
    `the settings name no version, and ${program.path} is ${kind} ${program.version}: an older minor version than ${last.k3s}, which ran here`,
    `an older minor version may not read what the newer one wrote. Give all machines ${last.k3s} or later: \`muster ${kind} upgrade ./${kind}\``,
  )
  return { program: null, problem }
}

/**
 * Prevents a downgrade when the machine unexpectedly boots an earlier OS image with an older k3s or k0s. The machine
 * runs its previous version if it can obtain it, and otherwise does not start Kubernetes.
 *
 * The rejected version is recorded in a file. Otherwise, if a later OS upgrade failed and returned to the same old
 * image, that boot would look like an ordinary rollback and the older version would be allowed.
 */
export class FallbackGuard {
  /** Whether an older binary was rejected, so that the previously running version must be fetched. */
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
   * Decides whether the k3s or k0s binary of the OS image (`own`) may run, and returns null if so. Otherwise returns
   * the binary that ran before (`ran`), or a problem if that binary is unavailable.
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
      `this machine fell back to a system with ${kind} ${program.version}, an older minor version than ${last.k3s}, which ran here. Kubernetes does not start until this machine has ${last.k3s} again, from a server or a download`,
      `an older minor version may not read what the newer one wrote. If no other server runs, choose "recovery" in this machine’s boot menu, and run \`muster boot restore\`. To start the older version anyway, delete ${note}, and choose "passive" there`,
    )
    return { program: null, problem }
  }
}
