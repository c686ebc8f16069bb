/**
 * Keeps settings that name no version from taking this machine back a minor version. Only the machine knows
 * which binary it came with, so the servers cannot refuse that beforehand.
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
