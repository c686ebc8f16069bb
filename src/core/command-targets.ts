/**
 * Resolves the node arguments of a command by member name, ID prefix, ID suffix or host name. For example, a second
 * machine with the host name `pi` becomes member `pi-x7kq`. Once the first has left, `pi` resolves to the second.
 */

import { sortedBy } from './base/codec.ts'
import { assertNever, compareText, type NodeId } from './base/ids.ts'
import type { SignedRecord } from './base/record.ts'
import { planOf } from './consensus/voters.ts'
import { type Command, type CommandAnswer, refusedAnswer } from './plan/commands.ts'
import { departedOf, memberOf, type Plan } from './plan/plan.ts'
import type { NodeState } from './state.ts'

export interface CommandTargets {
  targets: NodeId[]
  records: SignedRecord[]
}

const nodeArguments = (command: Command): string[] => {
  switch (command.verb) {
    case 'approve':
    case 'revoke':
    case 'remove':
    case 'promote':
    case 'demote':
    case 'act-run':
    case 'restore':
      return [command.node]
    case 'replace':
      return [command.old, command.new]
    case 'act-break':
    case 'config':
    case 'manifest':
    case 'archives':
    case 'sealed-setting':
    case 'run-all':
    case 'rollout':
    case 'upgrade':
    case 'rotate':
    case 'raise':
      return []
    default:
      return assertNever(command)
  }
}

/** Replaces host names in a command with node IDs, because the plan does not store host names. */
export function resolveHostNames(state: NodeState, plan: Plan, command: Command): Command {
  const resolveArg = (arg: string): string => {
    if (matchingNodes(state, plan, arg).length > 0) return arg

    const matches = [findByHostName(state, plan, arg), findByIdSuffix(state, plan, arg)].find(
      ({ length }) => length > 0,
    )
    // `revoke` also accepts former members, because a removed machine may later turn out to be stolen.
    const formerIds = command.verb === 'revoke' ? formerMembers(plan, arg) : []

    const [id, ...otherIds] = matches ?? formerIds
    return id === undefined || otherIds.length > 0 ? arg : id
  }

  if ('node' in command) return { ...command, node: resolveArg(command.node) }
  return command.verb === 'replace'
    ? { ...command, old: resolveArg(command.old), new: resolveArg(command.new) }
    : command
}

const findByHostName = (state: NodeState, plan: Plan, arg: string): NodeId[] =>
  plan.members
    .map(({ id }) => id)
    .filter((id) => state.gossip.records.get(id)?.signed.record.claim.name === arg)

/** The minimum length of a node ID suffix. The abbreviated IDs in status and history output are longer. */
const ID_SUFFIX_LENGTH_MIN = 6

/** Finds nodes by ID suffix. Accepts the leading `…` that status and history print. */
function findByIdSuffix(state: NodeState, plan: Plan, arg: string): NodeId[] {
  const suffix = arg.startsWith('…') ? arg.slice(1) : arg
  const ids = [...plan.members, ...plan.departed].map(({ id }) => id)
  return suffix.length < ID_SUFFIX_LENGTH_MIN
    ? []
    : [...new Set([...ids, ...state.gossip.records.keys()])].filter((id) => id.endsWith(suffix))
}

const formerMembers = (plan: Plan, arg: string): NodeId[] =>
  plan.departed.filter(({ name }) => name === arg).map(({ id }) => id)

export function commandTargets(
  state: NodeState,
  plan: Plan,
  command: Command,
): CommandTargets | CommandAnswer {
  const resolved: CommandTargets = { targets: [], records: [] }
  for (const arg of nodeArguments(command)) {
    const matches = matchingNodes(state, plan, arg)
    const [id] = matches
    if (id === undefined) return refusedAnswer(`no node is called ${arg}`, unknownNodeHint(state, plan, arg))
    if (matches.length > 1) {
      return refusedAnswer(
        `${arg} is ambiguous: it could mean the node ${matches.join(' or ')}`,
        'use a longer prefix of the node ID',
      )
    }

    resolved.targets.push(id)
    const nonMember = memberOf(plan, id) === undefined ? state.gossip.records.get(id)?.signed : undefined
    if (nonMember !== undefined) resolved.records.push(nonMember)
  }

  return resolved
}

export function listTargets(state: NodeState, command: Command): NodeId[] {
  const plan = planOf(state)
  const resolved = plan && commandTargets(state, plan, resolveHostNames(state, plan, command))
  return resolved !== null && 'targets' in resolved ? resolved.targets : []
}

const SUGGESTED_NAMES_MAX = 5

function unknownNodeHint(state: NodeState, plan: Plan, arg: string): string {
  const formerIds = formerMembers(plan, arg)
  if (formerIds.length > 0) {
    return `that node has left the cluster; if it was stolen, run ${formerIds.map((id) => `\`muster node revoke ${id}\``).join(' or ')}`
  }

  const hostNameMatches = new Set(findByHostName(state, plan, arg))
  const stem = arg.replace(/-?[0-9]*$/, '')

  const isSimilar = (name: string): boolean =>
    name.startsWith(`${arg}-`) || (stem !== '' && name.startsWith(stem))

  const exactMatches = plan.members.filter(
    ({ id, name }) => hostNameMatches.has(id) || name.startsWith(`${arg}-`),
  )
  const names = (exactMatches.length > 0 ? exactMatches : plan.members.filter(({ name }) => isSimilar(name)))
    .map(({ name }) => name)
    .sort(compareText)
    .slice(0, SUGGESTED_NAMES_MAX)

  const listHint = 'see `muster node list` for names and IDs'
  return names.length === 0 ? listHint : `did you mean ${names.join(' or ')}? ${listHint}`
}

function matchingNodes(state: NodeState, plan: Plan, arg: string): NodeId[] {
  const member = plan.members.find(({ name }) => name === arg)
  if (member !== undefined) return [member.id]

  const nonMembers = sortedBy(state.gossip.records.values(), ({ signed }) => signed.record.id)
    .map(({ signed }) => signed.record)
    .filter(({ id, genesis }) => memberOf(plan, id) === undefined && genesis === state.genesisId)
  const nameMatches = nonMembers.filter(
    ({ id, claim }) => claim.name === arg && departedOf(plan, id) === undefined,
  )
  if (nameMatches.length > 0) return nameMatches.map(({ id }) => id)

  const ids = [...plan.members, ...plan.departed, ...nonMembers].map(({ id }) => id)
  return [...new Set(ids.filter((id) => id.startsWith(arg)))].sort(compareText)
}
