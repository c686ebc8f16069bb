/**
 * Declares the steps of a scenario as tests. Each step depends on the earlier ones, so all steps after a failure
 * fail immediately.
 */
import { expect, it } from 'vitest'

export function stepsOf(timeout: number): (title: string, runScenario: () => Promise<void>) => void {
  let hasFailed = false
  return (title, runScenario) =>
    it(title, { timeout }, async () => {
      expect(hasFailed, 'an earlier step has failed').toBe(false)
      hasFailed = true
      await runScenario()
      hasFailed = false
    })
}
