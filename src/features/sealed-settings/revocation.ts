/** Reminds the operator to replace a secret that a revoked machine knows. */
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'

/**
 * The machine's role does not matter, because the plan does not record whether an agent was once a server.
 * @param reminderText returns the text to add to the result of `muster node revoke`, or null to add nothing
 */
export const remindOnRevoke =
  (reminderText: () => string | null) =>
  async (command: Command, send: (command: Command) => Promise<CommandAnswer>): Promise<CommandAnswer> => {
    const reminder = command.verb === 'revoke' ? reminderText() : null
    const answer = await send(command)
    return answer.ok && reminder !== null ? { ...answer, message: `${answer.message}. ${reminder}` } : answer
  }
