/** A test that cannot run here is still listed: as skipped, and with the reason in its name. */
import { it } from 'vitest'

/** .ci/tests.mjs looks for these words. Any other test that does not run counts as failed there. */
export const leaveOut = (name: string, needs: string): void =>
  it(`${name} [left out: needs ${needs}]`, ({ skip }) => skip())
