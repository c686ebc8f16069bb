/** Repeats a command while the cluster refuses it for a temporary reason, such as a server that is leaving. */

import { type Command, type CommandAnswer, isTemporaryRefusal } from '../../core/plan/commands.ts'
import { type CommandOptions, pinToNodeIds, sendCommand } from './cluster-command.ts'
import type { Context } from './context.ts'
import { BUSY_RETRY_INTERVAL_MS, BUSY_TIMEOUT_MINUTES } from './drain.ts'
import { KEEP_WAITING, waitFor } from './query-daemon.ts'

export async function sendWhenPossible(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<CommandAnswer> {
  const client = context.connect(options)
  const { nodes } = await client.status()
  const deadline = context.io.timeout(BUSY_TIMEOUT_MINUTES * 60_000)

  let answer = await sendCommand(command, options, context)
  if (!isTemporaryRefusal(answer) || deadline.aborted) return answer

  let lastMessage: string | null = null

  const printRefusal = (): void => {
    if (answer.message !== lastMessage) {
      context.printNote(`Waiting (at most ${BUSY_TIMEOUT_MINUTES} min): ${answer.message}`)
    }
    lastMessage = answer.message
  }

  // Poll the status instead of the command. A command whose answer is lost may have taken effect, and is not repeated.
  return await waitFor({
    request: () => client.status(),
    intervalMs: BUSY_RETRY_INTERVAL_MS,
    async check() {
      printRefusal()
      answer = await sendCommand(pinToNodeIds(command, nodes), options, context)
      return isTemporaryRefusal(answer) ? KEEP_WAITING : answer
    },
    onFailure() {
      printRefusal()
      return KEEP_WAITING
    },
    stopSignal: deadline,
    onStop: () => answer,
  })
}
