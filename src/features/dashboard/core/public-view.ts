/**
 * Redacts the status and history for the unauthenticated dashboard, which every pod can reach. The command line and
 * output of `muster run --all` are removed completely, because they may contain passwords in any format.
 */
import { mapTexts } from '../../../core/base/redact.ts'
import type {
  HistoryEntry,
  StatusDocument,
  StatusProblem,
  StatusRollout,
} from '../../../core/status/status.ts'

const A_COMMAND = 'a command'

/** Matches the error of a failed `muster run` command, so that the command output at its end can be redacted. */
const OUTPUT = /(the command exited with code \d+|something killed the command): .*/s

/** Matches the error of a failed pod or workload health check, so that its details about apps can be redacted. */
const CHECK_CAUSE = /(the (?:pod|workloads) check fails): .*/s

export function publicStatus(status: StatusDocument): StatusDocument {
  const problems = status.problems.map(withoutManifest).map(withoutFiles)
  const shown = { ...status, problems, rollout: withoutCommandLine(status.rollout) }
  return mapTexts(shown, (text) => text.replace(OUTPUT, '$1').replace(CHECK_CAUSE, '$1'))
}

/** Hides why a manifest was rejected: Kubernetes quotes the rejected values, which may come from Secrets. */
const withoutManifest = (problem: StatusProblem): StatusProblem =>
  problem.code.startsWith('app.refused.')
    ? { ...problem, message: 'Kubernetes rejected a manifest: `muster status` shows the cause' }
    : problem

/**
 * Hides the message and hint of volume problems, which can contain an app's file names. The code keeps the name of the
 * PersistentVolumeClaim, because users' alerting rules match on it.
 */
const withoutFiles = (problem: StatusProblem): StatusProblem =>
  /^volume\.[\w-]+\./.test(problem.code)
    ? { ...problem, message: 'a volume needs attention: `muster status` shows the details', hint: '' }
    : problem

const withoutCommandLine = (rollout: StatusRollout | null): StatusRollout | null =>
  rollout?.command === undefined ? rollout : { ...rollout, command: A_COMMAND, target: A_COMMAND }

/** Removes the command line of `muster run --all`, which a history entry stores as its reason. */
export const publicHistory = (history: readonly HistoryEntry[]): HistoryEntry[] =>
  history.map((entry) => {
    const { cause, text, by } = entry
    if (cause !== 'run-all' || by?.why == null) return entry
    return { ...entry, text: text.replace(`: ${by.why}`, ''), by: { ...by, why: null } }
  })
