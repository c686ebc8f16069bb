/**
 * Resolves the node arguments of a command by member name, ID prefix, ID suffix or host name. For example, a second
 * machine with the host name `pi` becomes member `pi-x7kq`. Once the first has left, `pi` resolves to the second.
 */

import { sortedBy } from './base/codec.ts'
import { assertNever, compareText, type NodeId } from './base/ids.ts'
import type { SignedRecord } from './base/record.ts'
import { planOf } from './consensus/voters.ts'
import { type Command, type CommandAnswer, no } from './plan/commands.ts'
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
  const idFor = (word: string): string => {
    if (candidates(state, plan, word).length > 0) return word
    const found = [byHostName(state, plan, word), byIdSuffix(state, plan, word)].find(
      ({ length }) => length > 0,
    )
    // `revoke` also accepts former members, because a removed machine may later turn out to be stolen.
    const left = command.verb === 'revoke' ? formerMembers(plan, word) : []
    const [id, ...others] = found ?? left
    return id === undefined || others.length > 0 ? word : id
  }

  if ('node' in command) return { ...command, node: idFor(command.node) }
  return command.verb === 'replace'
    ? { ...command, old: idFor(command.old), new: idFor(command.new) }
    : command
}

const byHostName = (state: NodeState, plan: Plan, word: string): NodeId[] =>
  plan.members
    .map(({ id }) => id)
    .filter((id) => state.gossip.records.get(id)?.signed.record.claim.name === word)

/** The minimum length of a node ID suffix. The abbreviated IDs in status and history output are longer. */
const ID_SUFFIX_MIN = 6

/** Finds nodes by ID suffix. Accepts the leading `…` that status and history print. */
function byIdSuffix(state: NodeState, plan: Plan, word: string): NodeId[] {
  const end = word.startsWith('…') ? word.slice(1) : word
  const ids = [...plan.members, ...plan.departed].map(({ id }) => id)
  return end.length < ID_SUFFIX_MIN
    ? []
    : [...new Set([...ids, ...state.gossip.records.keys()])].filter((id) => id.endsWith(end))
}

const formerMembers = (plan: Plan, word: string): NodeId[] =>
  plan.departed.filter(({ name }) => name === word).map(({ id }) => id)

export function commandTargets(
  state: NodeState,
  plan: Plan,
  command: Command,
): CommandTargets | CommandAnswer {
  const resolved: CommandTargets = { targets: [], records: [] }
  for (const word of nodeArguments(command)) {
    const found = candidates(state, plan, word)
    const [id] = found
    if (id === undefined) return no(`no node is called ${word}`, suggestion(state, plan, word))
    if (found.length > 1) {
      return no(
        `${word} is ambiguous: it could mean the node ${found.join(' or ')}`,
        'use a longer prefix of the node ID',
      )
    }
    resolved.targets.push(id)
    const nonMember = memberOf(plan, id) === undefined ? state.gossip.records.get(id)?.signed : undefined
    if (nonMember !== undefined) resolved.records.push(nonMember)
  }
  return resolved
}

export function targetsOf(state: NodeState, command: Command): NodeId[] {
  const plan = planOf(state)
  const resolved = plan && commandTargets(state, plan, resolveHostNames(state, plan, command))
  return resolved !== null && 'targets' in resolved ? resolved.targets : []
}

const SUGGESTED_MAX = 5

function suggestion(state: NodeState, plan: Plan, word: string): string {
  const left = formerMembers(plan, word)
  if (left.length > 0) {
    return `that node has left the cluster; if it was stolen, run ${left.map((id) => `\`muster node revoke ${id}\``).join(' or ')}`
  }
  const same = new Set(byHostName(state, plan, word))
  const stem = word.replace(/-?[0-9]*$/, '')

  const isAlike = (name: string): boolean =>
    name.startsWith(`${word}-`) || (stem !== '' && name.startsWith(stem))

  const certain = plan.members.filter(({ id, name }) => same.has(id) || name.startsWith(`${word}-`))
  const names = (certain.length > 0 ? certain : plan.members.filter(({ name }) => isAlike(name)))
    .map(({ name }) => name)
    .sort(compareText)
    .slice(0, SUGGESTED_MAX)
  const list = 'see `muster node list` for names and IDs'
  return names.length === 0 ? list : `did you mean ${names.join(' or ')}? ${list}`
}

function candidates(state: NodeState, plan: Plan, word: string): NodeId[] {
  const member = plan.members.find(({ name }) => name === word)
  if (member !== undefined) return [member.id]
  const nonMembers = sortedBy(state.gossip.records.values(), ({ signed }) => signed.record.id)
    .map(({ signed }) => signed.record)
    .filter(({ id, genesis }) => memberOf(plan, id) === undefined && genesis === state.genesisId)
  const named = nonMembers.filter(
    ({ id, claim }) => claim.name === word && departedOf(plan, id) === undefined,
  )
  if (named.length > 0) return named.map(({ id }) => id)
  const ids = [...plan.members, ...plan.departed, ...nonMembers].map(({ id }) => id)
  return [...new Set(ids.filter((id) => id.startsWith(word)))].sort(compareText)
}
