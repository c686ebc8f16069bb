/**
 * Handles concurrent changes. A command carries its basis, which is the set of values that it was computed from. The
 * leader refuses the command as outdated if another command has changed them (rule 23 of docs/protocol.md).
 */
import type { Basis } from '../../core/plan/basis.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import { osRolloutOf, type StatusDocument } from '../../core/status/status.ts'
import type { Context } from './context.ts'
import { CliError } from './errors.ts'

/** One of the competing commands succeeds in each round, so this many commands can run at once. */
const ATTEMPTS_MAX = 32

export const refusedError = (
  { message, hint, outdated }: CommandAnswer,
  data: CliError['data'] = {},
): CliError =>
  new CliError('MUSTER_E_REFUSED', message, hint ?? '`muster status` shows the state of the cluster', {
    ...data,
    ...(outdated && { outdated }),
  })

export const isOutdated = (error: unknown): error is CliError =>
  error instanceof CliError && error.data.outdated === true

/** Repeats `attempt` while its basis turns out to be outdated. Each attempt must read, check and prompt again. */
export async function retryIfOutdated<T>(context: Context, attempt: () => Promise<T>): Promise<T> {
  for (let attemptNumber = 1; ; attemptNumber += 1) {
    try {
      return await attempt()
    } catch (error) {
      if (!isOutdated(error) || attemptNumber === ATTEMPTS_MAX) throw error
      context.printNote(`Starting again: ${error.message}.`)
    }
  }
}

/** Returns the machine or rollout that a command refers to in this status, so that the command affects no other. */
export function basisFromStatus(status: StatusDocument, command: Command): Basis | undefined {
  if (command.verb === 'rollout') return { osRollout: osRolloutOf(status)?.number ?? 0 }
  // These commands may mean a new machine that is about to take over a member's name.
  if (command.verb === 'approve' || command.verb === 'promote') return undefined

  const machineArg = 'node' in command ? command.node : command.verb === 'replace' && command.old
  const member = status.nodes.find(({ name, role }) => name === machineArg && role !== 'pending')
  return member && { member: { name: member.name, id: member.id } }
}
