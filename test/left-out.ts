/** A test that cannot run here is still listed: as skipped, and with the reason in its name. */
import { it, type TestContext } from 'vitest'

declare module 'vitest' {
  interface TaskMeta {
    isNotApplicable?: boolean
  }
}

/** .ci/tests.mjs and summary-reporter.ts look for these words. */
export const leaveOut = (name: string, needs: string): void =>
  it(`${name} [left out: needs ${needs}]`, ({ skip }) => skip())

/** Skips a test of a shared contract that does not apply to the implementation under test. */
export function notApplicable({ task, skip }: TestContext, appliesTo: string): never {
  task.meta.isNotApplicable = true
  return skip(`applies only to ${appliesTo}`)
}
