/** The planted bugs of quorum recovery. */
import type { Mutant } from './mutant.ts'

export const generationMutants: readonly Mutant[] = [
  {
    seedKind: 'quorum-losses',
    name: 'generations: a dropped server keeps joining etcd',
    file: 'rollouts/held-lock.ts',
    from: '  isDroppedByRecovery(state)\n',
    to: '  false\n',
  },
  {
    name: 'generations: one survivor speaks for all',
    seedKind: 'quorum-losses',
    file: 'generations/generation.ts',
    from: "  return signers.size === start.survivors.length ? 'confirmed' : 'proposed'\n",
    to: "  return 'confirmed'\n",
  },
  {
    name: 'generations: the address counter ignores lost admissions',
    seedKind: 'quorum-losses',
    file: 'generations/generation.ts',
    from: '    nextAddress: nextAddress + addressGap(before, nextAddress),\n',
    to: '    nextAddress,\n',
  },
  {
    name: 'generations: the datastore continues without its quorum',
    seedKind: 'quorum-losses',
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
    name: 'generations: servers that are gone stay servers',
    seedKind: 'quorum-losses',
    file: 'generations/generation.ts',
    from: "    if (member.role !== 'server' || survivors.includes(member.id)) continue\n",
    to: "    if (member.role === 'server' || survivors.includes(member.id)) continue\n",
  },
  {
    name: 'generations: the plan is counted from one again',
    seedKind: 'quorum-losses',
    file: 'generations/generation.ts',
    from: '    index: base.index + 1,\n    base: planHashOf',
    to: '    index: 1,\n    base: planHashOf',
  },
  {
    name: 'generations: terms are counted from one again',
    seedKind: 'quorum-losses',
    file: 'generations/enter-generation.ts',
    from: 'term(Math.max(voting.term, begun.first.term) + 1)',
    to: 'term(1)',
  },
  {
    name: 'generations: a returning node does not learn of the recovery',
    seedKind: 'quorum-losses',
    file: 'generations/generations.ts',
    from: '  for (const era of eras.slice(first)) send',
    to: '  for (const era of eras.slice(eras.length)) send',
  },
  {
    name: 'generations: a lost server stays an etcd member',
    seedKind: 'quorum-losses',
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
    name: 'generations: data of an unconfirmed initialisation is ignored',
    seedKind: 'quorum-losses',
    file: 'generations/generation.ts',
    from: '  (datastore.clusterId === null && datastore.initialiser === id)\n',
    to: '  false\n',
  },
  {
    name: 'generations: a node still votes in a generation that it left',
    seedKind: 'quorum-losses',
    file: 'generations/enter-generation.ts',
    from: 'if (state.blocked === null || ENDS_WITH_GENERATION.has(state.blocked.code))\n    state.blocked = leavingBlock(state)',
    to: '',
  },
  {
    name: 'generations: the datastore that is left keeps its number',
    seedKind: 'quorum-losses',
    file: 'generations/generation.ts',
    from: '    epoch: datastore.epoch + 1,\n',
    to: '    epoch: datastore.epoch,\n',
  },
]
