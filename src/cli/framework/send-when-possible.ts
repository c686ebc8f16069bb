/** Repeats a command while the cluster refuses it for a temporary reason, such as a server that is leaving. */

import { type Command, type CommandAnswer, isTemporaryRefusal } from '../../core/plan/commands.ts'
import type { StatusNode } from '../../core/status/status.ts'
import { type CommandOptions, findMachines, mapMachineArgs, sendCommand } from './cluster-command.ts'
import type { Context } from './context.ts'
import { BUSY_RETRY_INTERVAL_MS, BUSY_TIMEOUT_MINUTES } from './drain.ts'
import { pollDaemon, tooOldError } from './query-daemon.ts'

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
  // Poll the status instead of the command. A command whose answer is lost may have taken effect, and is not repeated.
  for await (const reply of pollDaemon(() => client.status(), {
    intervalMs: BUSY_RETRY_INTERVAL_MS,
    stopSignal: deadline,
  })) {
    if (answer.message !== lastMessage) {
      context.printNote(`Waiting (at most ${BUSY_TIMEOUT_MINUTES} min): ${answer.message}`)
    }
    lastMessage = answer.message

    if (reply.kind === 'too-old') throw tooOldError('report its status')
    if (reply.kind === 'cannot-tell') continue
    answer = await sendCommand(pinToNodeIds(command, nodes), options, context)
    if (!isTemporaryRefusal(answer)) break
  }
  return answer
}

/**
 * Replaces the machine names in a command with node IDs, so that a retry cannot affect a new machine with the same
 * name. The exception is `muster node promote` with the name of an existing server. A server needs no promotion, so the
 * user must mean a replacement machine that is about to get that name.
 */
const pinToNodeIds = (command: Command, nodes: readonly StatusNode[]): Command =>
  mapMachineArgs(command, (machineArg) => {
    const member = nodes.find(({ name, role }) => name === machineArg && role !== 'pending')
    const [machine, ...otherMatches] = member === undefined ? findMachines(machineArg, nodes) : [member]
    if (machine === undefined || otherMatches.length > 0) return machineArg
    return command.verb === 'promote' && machine.role === 'server' ? machineArg : machine.id
  })
