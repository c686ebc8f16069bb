/** Helpers that report a test that cannot run here as skipped, together with the reason. */
import { it, type TestContext } from 'vitest'

declare module 'vitest' {
  interface TaskMeta {
    isNotApplicable?: boolean
  }
}

/** Lists a test as skipped. .ci/tests.mjs and summary-reporter.ts search test names for the "left out" marker. */
export const leaveOut = (name: string, needs: string): void =>
  it(`${name} [left out: needs ${needs}]`, ({ skip }) => skip())

/** Skips a test of a shared contract that does not apply to the implementation under test. */
export function notApplicable({ task, skip }: TestContext, appliesTo: string): never {
  task.meta.isNotApplicable = true
  return skip(`applies only to ${appliesTo}`)
}
