/** Bugs planted in how a person recovers a cluster. list.ts says what planted bugs are for. */
import type { Mutant } from './mutant.ts'

export const generationMutants: readonly Mutant[] = [
  {
    name: 'eras: one survivor speaks for all',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: "  return signers.size === start.survivors.length ? 'confirmed' : 'proposed'\n",
    to: "  return 'confirmed'\n",
  },
  {
    name: 'eras: addresses are counted on as if nobody was lost',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: '    nextAddress: nextAddress + addressGap(before, nextAddress),\n',
    to: '    nextAddress,\n',
  },
  {
    name: 'eras: the datastore goes on without its quorum',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: '  return isMajority(members, new Set(survivors))\n',
    to: '  return members.length > 0\n',
    also: {
      file: 'generations/recover.ts',
      from: '    if (data == null || !data.healthy || data.epoch !== plan.datastore.epoch) return false\n    return isMajority(data.voters, names)\n',
      to: '    return data != null || names.size === 0\n',
    },
  },
  {
    name: 'eras: servers that are gone stay servers',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: "    if (member.role !== 'server' || survivors.includes(member.id)) continue\n",
    to: "    if (member.role === 'server' || survivors.includes(member.id)) continue\n",
  },
  {
    name: 'eras: the plan is counted from one again',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: '    index: base.index + 1,\n    base: planHashOf',
    to: '    index: 1,\n    base: planHashOf',
  },
  {
    name: 'eras: terms are counted from one again',
    plays: 'ruins',
    file: 'generations/enter-generation.ts',
    from: 'term(Math.max(voting.term, begun.first.term) + 1)',
    to: 'term(1)',
  },
  {
    name: 'eras: who comes back is told nothing',
    plays: 'ruins',
    file: 'generations/generations.ts',
    from: '  for (const era of eras.slice(first)) send',
    to: '  for (const era of eras.slice(eras.length)) send',
  },
  {
    name: 'eras: whom the datastore still counts is left in it',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: "const isStranded = act?.kind === 'join' && !survivors.includes(act.node)",
    to: "const isStranded = act?.kind === 'join' && survivors.length === 0",
    also: {
      file: 'membership/server-replacement.ts',
      from: '  if (plan.era === state.genesisId || ',
      to: '  if (now >= 0 || ',
    },
  },
  {
    name: 'eras: data of an initialisation that nobody left saw the end of is passed over',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: '  (datastore.clusterId === null && datastore.initialiser === id)\n',
    to: '  false\n',
  },
  {
    name: 'eras: who has left an era still votes in it',
    plays: 'ruins',
    file: 'generations/enter-generation.ts',
    from: 'if (state.blocked === null || ENDS_WITH_GENERATION.has(state.blocked.code))\n    state.blocked = leavingBlock(state)',
    to: '',
  },
  {
    name: 'eras: the datastore that is left keeps its number',
    plays: 'ruins',
    file: 'generations/generation.ts',
    from: '    epoch: datastore.epoch + 1,\n',
    to: '    epoch: datastore.epoch,\n',
  },
]
