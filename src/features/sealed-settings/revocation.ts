/** Reminds the operator to replace a secret that a revoked machine knows. */
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import { departedOf, isServer } from '../../core/plan/plan.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'

/** @param reminderFor returns the text to add to the result of `muster node revoke`, or null to add nothing */
export const remindOnRevoke =
  ({ driver }: Pick<FeatureContext, 'driver'>, reminderFor: (wasServer: boolean) => string | null) =>
  async (command: Command, send: (command: Command) => Promise<CommandAnswer>): Promise<CommandAnswer> => {
    const plan = driver.plan()
    const [node] = command.verb === 'revoke' ? driver.targetsOf(command) : []
    if (plan === null || node === undefined) return await send(command)
    const reminder = reminderFor(isServer(plan, node) || departedOf(plan, node)?.server === true)
    const answer = await send(command)
    return answer.ok && reminder !== null ? { ...answer, message: `${answer.message}. ${reminder}` } : answer
  }
