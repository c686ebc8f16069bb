/** Reports exceptions caught in status and display code (core/status/guard.ts) as problems, and logs each once. */
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { redactedText } from '../../core/base/redact.ts'
import type { OnBug } from '../../core/status/guard.ts'
import { stackOf } from './as-error.ts'
import type { WriteLog } from './log/log.ts'

export interface Bugs {
  readonly note: OnBug
  problems(): HostProblem[]
}

/**
 * How long a caught exception stays in the status after it last occurred. Some exceptions recur only occasionally, such
 * as while somebody views the dashboard.
 */
export const BUG_SHOWN_MS = 10 * 60_000
const TEXT_MAX = 300

export function createBugs(log: WriteLog, withoutSecrets: (text: string) => string): Bugs {
  const seen = new Map<string, { readonly problem: HostProblem; lastAt: number }>()

  const forgetOld = (): void => {
    for (const [part, { lastAt }] of seen) if (performance.now() - lastAt >= BUG_SHOWN_MS) seen.delete(part)
  }

  return {
    note(part, error) {
      forgetOld()
      const known = seen.get(part)
      if (known !== undefined) {
        known.lastAt = performance.now()
        return
      }
      const why = redactedText(withoutSecrets(errorText(error))).slice(0, TEXT_MAX)
      const problem: HostProblem = {
        code: `bug.${part}`,
        severity: 'warning',
        message: `a bug in muster prevents it from showing part of its ${part.replace(/\.(.*)/, ' ($1)')}: ${why}`,
        hint: 'the cluster keeps running; please report this bug with the `bug.found` event from `muster logs`',
      }
      seen.set(part, { problem, lastAt: performance.now() })
      log('error', 'bug.found', { message: problem.message, stack: withoutSecrets(stackOf(error)) })
    },
    problems() {
      forgetOld()
      return [...seen.values()].map(({ problem }) => problem)
    },
  }
}
