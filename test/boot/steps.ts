/**
 * Declares the steps of a scenario as tests. Each step depends on the earlier ones, so all steps after a failure
 * fail immediately.
 */
import { expect, it } from 'vitest'

export function stepsOf(timeout: number): (claim: string, runScenario: () => Promise<void>) => void {
  let hasFailed = false
  return (claim, runScenario) =>
    it(claim, { timeout }, async () => {
      expect(hasFailed, 'an earlier step has failed').toBe(false)
      hasFailed = true
      await runScenario()
      hasFailed = false
    })
}
