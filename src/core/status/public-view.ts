/**
 * Status and history for whoever reaches the open page, which every pod does. A command of `run --all`
 * may hold a password of any shape, so neither its words nor its output are there.
 */
import { mapTexts } from '../base/redact.ts'
import type { HistoryEntry, StatusDocument, StatusProblem, StatusRollout } from './status.ts'

const A_COMMAND = 'a command'

/** How host/os/guarded-commands/runner.ts says that a command failed, and then the command's last output. */
const OUTPUT = /(the command exited with code \d+|something killed the command): .*/s

/** The cause of a failed serving check may name an app, or quote Kubernetes about it. */
const CHECK_CAUSE = /(the (?:pod|workloads) check fails): .*/s

export function publicStatus(status: StatusDocument): StatusDocument {
  const problems = status.problems.map(withoutManifest).map(withoutFiles)
  const shown = { ...status, problems, rollout: withoutWords(status.rollout) }
  return mapTexts(shown, (text) => text.replace(OUTPUT, '$1').replace(CHECK_CAUSE, '$1'))
}

/** Kubernetes quotes the values that it refuses, and a manifest may hold Secrets. */
const withoutManifest = (problem: StatusProblem): StatusProblem =>
  problem.code.startsWith('app.refused.')
    ? { ...problem, message: 'Kubernetes refuses a manifest: `muster status` says why' }
    : problem

/** cp and restic name the files of an app that they fail on. */
const withoutFiles = (problem: StatusProblem): StatusProblem =>
  /^volume\.[\w-]+\./.test(problem.code)
    ? { ...problem, message: 'a volume needs attention: `muster status` says why' }
    : problem

const withoutWords = (rollout: StatusRollout | null): StatusRollout | null =>
  rollout?.command === undefined ? rollout : { ...rollout, command: A_COMMAND, target: A_COMMAND }

/** The history keeps a command's words in its reason. */
export const publicHistory = (history: readonly HistoryEntry[]): HistoryEntry[] =>
  history.map((entry) => {
    const { cause, text, by } = entry
    if (cause !== 'run-all' || by?.why == null) return entry
    return { ...entry, text: text.replace(`: ${by.why}`, ''), by: { ...by, why: null } }
  })
