/**
 * Keeps settings that name no version, and a boot that fell back, from taking this machine back a minor version.
 * Only the machine knows which binary it came with, so the servers cannot refuse that beforehand.
 */
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import { isStepBack } from '../../../../core/plan/revisions.ts'
import type { Revision } from '../../../../core/plan/settings-rollout.ts'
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

export const isOlderMinor = (
  { program }: PreparedProgram,
  { settings }: Revision,
  last: LastStart,
): boolean => program !== null && settings.version === null && isStepBack(last.k3s, program.version)

/**
 * For an earlier operating system that runs unasked, with an older binary. The machine runs the version that it ran
 * before, if it can get that, and else none.
 */
export function inPlaceOfOlder(kind: KubernetesKind, ran: PreparedProgram, last: LastStart): PreparedProgram {
  if (ran.program !== null) return ran
  const { problem } = failure(
    `${kind}.wrong-version`,
    `this machine fell back to a system with an older minor version of ${kind} than ${last.k3s}, which ran here. It starts none until it has ${last.k3s} again, from a server or a download`,
    `an older minor version may not read what the newer one wrote. If no other server runs, choose "recovery" in this machine’s boot menu, and run \`muster boot restore\` there; "passive" in that menu starts the older version all the same`,
  )
  return { program: null, problem }
}
