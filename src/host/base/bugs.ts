/** Reports exceptions caught in status and display code (core/status/guard.ts) as problems, and logs each once. */
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { redactedText } from '../../core/base/redact.ts'
import type { OnBug } from '../../core/status/guard.ts'
import { stackOf } from './as-error.ts'
import type { WriteLog } from './log/log.ts'

export interface BugReporter {
  readonly report: OnBug
  problems(): HostProblem[]
}

/**
 * How long a caught exception stays in the status after it last occurred. Some exceptions recur only occasionally, such
 * as while somebody views the dashboard.
 */
export const BUG_DISPLAY_DURATION_MS = 10 * 60_000
const REASON_LENGTH_MAX = 300

export function createBugReporter(log: WriteLog, withoutSecrets: (text: string) => string): BugReporter {
  const bugsByPart = new Map<string, { readonly problem: HostProblem; lastAt: number }>()

  const forgetExpiredBugs = (): void => {
    for (const [part, { lastAt }] of bugsByPart) {
      if (performance.now() - lastAt >= BUG_DISPLAY_DURATION_MS) bugsByPart.delete(part)
    }
  }

  return {
    report(part, error) {
      forgetExpiredBugs()
      const knownBug = bugsByPart.get(part)
      if (knownBug !== undefined) {
        knownBug.lastAt = performance.now()
        return
      }

      const reason = redactedText(withoutSecrets(errorText(error))).slice(0, REASON_LENGTH_MAX)
      const problem: HostProblem = {
        code: `bug.${part}`,
        message: `a bug in muster prevents it from showing part of its ${part.replace(/\.(.*)/, ' ($1)')}: ${reason}`,
        hint: 'the cluster keeps running; please report this bug with the `bug.found` event from `muster logs`',
      }
      bugsByPart.set(part, { problem, lastAt: performance.now() })
      log('error', 'bug.found', { message: problem.message, stack: withoutSecrets(stackOf(error)) })
    },
    problems() {
      forgetExpiredBugs()
      return [...bugsByPart.values()].map(({ problem }) => problem)
    },
  }
}
