/** Follows the drain that precedes a machine's removal, demotion or reset. */

import type { DrainMode } from '../../core/membership/drain-mode.ts'
import type { CommandAnswer } from '../../core/plan/commands.ts'
import { plain } from '../terminal/plain.ts'
import type { Context } from './context.ts'

export const SKIP_DRAIN_HELP = 'do not wait for the machine’s pods to move; requests to them may fail'

/** Repeats a request while the daemon answers that the drain is running. The daemon limits how long that lasts. */
export async function afterDrain(
  request: (drain: DrainMode) => Promise<CommandAnswer>,
  { skipDrain }: { readonly skipDrain?: boolean | undefined },
  context: Context,
): Promise<CommandAnswer> {
  let shown: string | null = null
  for (;;) {
    const answer = await request(skipDrain ? 'skip' : 'poll')
    if (answer.draining !== true) return answer
    if (answer.message !== shown)
      context.printNote(plain(`Waiting (--skip-drain skips this): ${answer.message}`))
    shown = answer.message
  }
}
