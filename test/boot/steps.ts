/** The steps of a scenario, as tests. Each needs those before it, so after a failure the rest fail at once. */
import { expect, it } from 'vitest'

export function stepsOf(timeout: number): (claim: string, play: () => Promise<void>) => void {
  let hasFailed = false
  return (claim, play) =>
    it(claim, { timeout }, async () => {
      expect(hasFailed, 'an earlier step has failed').toBe(false)
      hasFailed = true
      await play()
      hasFailed = false
    })
}
