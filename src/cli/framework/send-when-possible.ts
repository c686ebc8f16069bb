/** Repeats a command while the cluster refuses it for a temporary reason, such as a server that is leaving. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Command, type CommandAnswer, isTemporaryRefusal } from '../../core/plan/commands.ts'
import type { StatusNode } from '../../core/status/status.ts'
import { type CommandOptions, machinesNamed, sendCommand, withMachines } from './cluster-command.ts'
import type { Context } from './context.ts'

/** How long to retry a command while the cluster is busy. This is long enough for a new machine to start Kubernetes. */
const WAIT_MINUTES = 5
const RETRY_MS = 500

export async function sendWhenPossible(
  command: Command,
  options: CommandOptions,
  context: Context,
): Promise<CommandAnswer> {
  const { nodes } = await context.connect(options).status()
  const deadline = context.io.timeout(WAIT_MINUTES * 60_000)
  let answer = await sendCommand(command, options, context)
  let shown: string | null = null
  while (isTemporaryRefusal(answer) && !deadline.aborted) {
    if (answer.message !== shown)
      context.printNote(`Waiting (at most ${WAIT_MINUTES} min): ${answer.message}`)
    shown = answer.message
    await sleep(RETRY_MS)
    answer = await sendCommand(pinned(command, nodes), options, context)
  }
  return answer
}

/**
 * Replaces the machine names in a command with node IDs, so that a retry cannot affect a new machine with the same
 * name. The exception is `muster node promote` with the name of an existing server. A server needs no promotion, so the
 * user must mean a replacement machine that is about to get that name.
 */
const pinned = (command: Command, nodes: readonly StatusNode[]): Command =>
  withMachines(command, (word) => {
    const member = nodes.find(({ name, role }) => name === word && role !== 'pending')
    const [machine, ...others] = member === undefined ? machinesNamed(word, nodes) : [member]
    if (machine === undefined || others.length > 0) return word
    return command.verb === 'promote' && machine.role === 'server' ? word : machine.id
  })
