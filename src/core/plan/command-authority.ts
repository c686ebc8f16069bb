/**
 * Authorises commands (rule 9 of docs/protocol.md). They must come from a server or be signed by an operator; a token
 * is not enough.
 */
import type { Crypto } from '../base/crypto.ts'
import { type CommandRequest, commandStatement, isSignedByOperator } from './commands.ts'
import { isServer, nameOf, type Plan } from './plan.ts'

/** Returns why a command is unauthorised, or null. The receiving server and every voter run this check. */
export function authorityError(
  crypto: Crypto,
  plan: Plan,
  { id, command, origin, index, operator }: CommandRequest,
): { readonly message: string; readonly hint: string } | null {
  if (operator === null) {
    if (isServer(plan, origin)) return null
    const serverNames = plan.voters.map((voter) => nameOf(plan, voter)).join(', ')
    return {
      message: 'the command is unsigned, and was not run on a server',
      hint: `run the command on a server (${serverNames}), or sign it with an operator key`,
    }
  }

  const isAuthorised =
    isSignedByOperator(crypto, plan.era, plan.settings.operators, command, operator) &&
    operator.index === index &&
    id === crypto.hash(commandStatement(plan.era, command, index))
  if (isAuthorised) return null

  return {
    message: 'no operator of this cluster signed the command',
    hint: 'sign the command with a key listed in the cluster’s `operators`',
  }
}
