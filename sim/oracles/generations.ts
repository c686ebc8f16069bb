/**
 * Checks rules 3, 5 and 9 for cluster generations. Only an operator starts a generation, from a certified plan and with
 * that plan's servers. A node signs nothing in a generation that it has left.
 */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Durable } from '../../src/core/state.ts'
import { contentOf } from './contents.ts'
import type { GenerationOracle } from './types.ts'
import type { Violate } from './watch.ts'

export function createGenerationOracle(violate: Violate): GenerationOracle {
  const agreements = new Map<string, Set<NodeId | null>>()
  const begun = new Map<string, { readonly before: string; readonly index: number; readonly base: string }>()
  const left = new Map<NodeId, Set<string>>()

  const leave = (id: NodeId, era: string): void => {
    const eras = left.get(id) ?? new Set()
    eras.add(era)
    left.set(id, eras)
  }

  const begin = (id: NodeId, durable: Durable): void => {
    const { certified, eras } = durable
    const last = eras.at(-1)
    if (certified === null || last === undefined) return
    const { era, voters } = certified.plan
    if (begun.has(era)) return
    const { base, survivors } = last.start
    begun.set(era, { before: base.plan.era, index: base.index, base: contentOf(base.plan) })
    const given = agreements.get(era) ?? new Set()
    const missing = survivors.filter((node) => !given.has(node))
    if (!given.has(null) && missing.length > 0)
      violate(
        9,
        `${id} is in generation ${era.slice(0, 6)}, which no operator confirmed on ${missing.join(', ')}`,
      )
    const { members, clusterId } = base.plan.datastore
    const isKept = certified.plan.datastore.clusterId !== null && base.plan.settings.k3s?.external !== true
    if (isKept && members.filter((node) => survivors.includes(node)).length * 2 <= members.length)
      violate(4, `a new generation keeps the datastore ${clusterId}, although too few of its members survive`)
    const isMember = (node: NodeId): boolean => certified.plan.members.some((member) => member.id === node)
    const dropped = base.plan.members.find((member) => member.role === 'agent' && !isMember(member.id))
    if (dropped !== undefined && certified.index === base.index + 1)
      violate(11, `a new generation drops the agent ${dropped.name}`)
    const newVoter = voters.find((node) => !base.plan.voters.includes(node))
    if (newVoter !== undefined)
      violate(9, `${newVoter} votes in a new generation, and did not in the one before`)
  }

  return {
    agreed: (era, on) => {
      const given = agreements.get(era) ?? new Set()
      given.add(on)
      agreements.set(era, given)
    },
    originOf: (era) => begun.get(era) ?? null,
    count: () => begun.size,
    hasCompetingGenerations: () => new Set([...begun.values()].map(({ before }) => before)).size < begun.size,
    persisted: (id, durable, before) => {
      const own = before?.certified?.plan.era
      const now = durable.certified?.plan.era
      if (durable.consent !== null && now !== undefined) leave(id, now)
      begin(id, durable)
      if (own === undefined || now === undefined || own === now) return
      leave(id, own)
      if (durable.eras.length !== (before?.eras.length ?? 0) + 1)
        violate(
          3,
          `${id} came from generation ${own.slice(0, 6)} to ${now.slice(0, 6)} without a chain of recoveries`,
        )
    },
    sent: (machine, _to, message) => {
      const isSignedMessage =
        (message.kind === 'poll' && !message.pre) ||
        (message.kind === 'poll.answer' && message.granted && !message.pre) ||
        message.kind === 'signed' ||
        message.kind === 'offer' ||
        message.kind === 'permit'
      if (!isSignedMessage) return
      const { id } = machine.keys
      if (left.get(id)?.has(message.era) === true)
        violate(
          2,
          `${id} signs a message (${message.kind}) in generation ${message.era.slice(0, 6)}, which it left`,
        )
    },
  }
}
