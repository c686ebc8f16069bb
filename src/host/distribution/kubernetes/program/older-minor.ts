/**
 * Keeps settings that name no version, and a boot that fell back, from taking this machine back a minor version.
 * Only the machine knows which binary it came with, so the servers cannot refuse that beforehand.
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
  // With the same settings an older binary came with the operating system, whose rollback has its own guard.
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
 * For an earlier operating system that runs unasked, with an older binary. The machine runs the version that it ran
 * before, if it can get that, and else none.
 *
 * A file remembers the refusal. The upgrade that is to mend the machine may fail and end in the same system, which
 * then looks like the one from just before.
 */
export class FallbackGuard {
  /** Once true, the version that ran is to be fetched. */
  hasRefused = false
  readonly #kind: KubernetesKind
  readonly #state: string
  readonly #isStandIn: boolean

  constructor(kind: KubernetesKind, state: string, isStandIn: boolean) {
    this.#kind = kind
    this.#state = state
    this.#isStandIn = isStandIn
  }

  /** @param ran the version of `last`, as far as it is fetched @returns null if `own` may run */
  inPlaceOf(own: PreparedProgram, ran: PreparedProgram | undefined, last: LastStart): PreparedProgram | null {
    const { program } = own
    if (program === null || !isStepBack(last.k3s, program.version)) return null
    const kind = this.#kind
    const note = join(this.#state, `refused-${program.version.replaceAll('/', '-')}`)
    if (!this.#isStandIn && !existsSync(note)) return null
    // On a disk that refuses it, this boot is guarded all the same.
    if (!this.hasRefused) void writeDurably(note, '').catch(() => undefined)
    this.hasRefused = true
    if (ran?.program != null) return ran
    const { problem } = failure(
      `${kind}.wrong-version`,
      `this machine fell back to a system with ${kind} ${program.version}, an older minor version than ${last.k3s}, which ran here. It starts none until it has ${last.k3s} again, from a server or a download`,
      `an older minor version may not read what the newer one wrote. If no other server runs, choose "recovery" in this machine’s boot menu, and run \`muster boot restore\`. To start the older one all the same, delete ${note}, and choose "passive" there`,
    )
    return { program: null, problem }
  }
}
