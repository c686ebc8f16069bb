/** The planted bugs of admission, server replacement and command authorisation. */
import type { Mutant } from './mutant.ts'

export const membershipMutants: readonly Mutant[] = [
  {
    name: 'membership: a lock is broken after the datastore removed the member',
    file: 'membership/server-replacement.ts',
    from: '  if (first === undefined) return null\n  const [node, since] = first\n',
    to: '  if (first === undefined || plan.acts >= 0) return null\n  const [node, since] = first\n',
  },
  {
    name: 'replication: a future second voter does not report its term',
    file: 'consensus/replication.ts',
    from: "if (state.replication.role === 'idle' && !catchUpTerm(step, from, message)) return\n",
    to: "if (message.term < state.durable.voting.term || (state.replication.role === 'idle' && !catchUpTerm(step, from, message))) return\n",
  },
  {
    name: 'heartbeats: a delayed view replaces a newer one',
    file: 'consensus/heartbeats.ts',
    from: '  if (isSameTerm && told.version < heartbeats.view.version) return\n',
    to: '',
  },
  {
    name: 'voters: a change counts by the old majority only',
    file: 'plan/joint-config.ts',
    from: 'const sets = [outgoing, incoming]',
    to: 'const sets = [outgoing]',
  },
  {
    name: 'plans: a change drops unrelated fields',
    file: 'plan/changes/membership.ts',
    from: '  return next({ datastore: { ...datastore, ...changes } }, node)\n',
    to: '  return next({ datastore: { ...datastore, ...changes }, commands: [] }, node)\n',
  },
  {
    name: 'voters: two leave at once',
    file: 'plan/changes/membership.ts',
    from: '  const voters = plan.voters.filter((id) => id !== node)\n',
    to: '  const voters = plan.voters.filter((id) => id !== node).slice(-2)\n',
  },
  {
    name: 'membership: a server is removed without a quorum check',
    file: 'membership/server-replacement.ts',
    from: '  const few = lackOfVoters(state, plan, id, now)\n',
    to: '  const few = lackOfVoters(state, plan, id, now)\n  if (now >= 0) return null\n',
    also: {
      file: 'consensus/replication.ts',
      from: ' || (goes !== null && lackOfVoters(state, plan, goes, now) !== null)',
      to: '',
    },
  },
  {
    name: 'membership: a queued change is not rechecked before it is proposed',
    file: 'consensus/replication.ts',
    from: ' || (goes !== null && lackOfVoters(state, plan, goes, now) !== null)',
    to: '',
  },
  {
    name: 'membership: a new leader counts on voters that did not elect it',
    file: 'consensus/roles.ts',
    from: 'for (const id of replication.votes.keys()) replication.acked.set(id, now)',
    to: 'for (const id of state.durable.certified.plan.voters) replication.acked.set(id, now)',
    also: {
      file: 'membership/server-replacement.ts',
      from: '(voter) => isAlive(state, voter, now))',
      to: '() => true)',
    },
  },
  {
    name: 'membership: a server that was ever unreachable is dead',
    file: 'membership/downtime.ts',
    from: 'members.delete(id)\n      continue\n',
    to: 'continue\n',
  },
  {
    name: 'membership: dead servers are never replaced',
    file: 'membership/server-replacement.ts',
    from: '>= replaceAfterMs && !isCountedOn',
    to: '>= replaceAfterMs * 1e6 && !isCountedOn',
  },
  {
    name: 'membership: nobody is promoted',
    file: 'membership/server-replacement.ts',
    from: '  return count < target(plan) && spares >=',
    to: '  return count < 0 && spares >=',
  },
  {
    name: 'membership: a spare is promoted that nobody approved',
    file: 'membership/server-replacement.ts',
    from: "(member.mayServe || plan.settings.promote === 'any') &&",
    to: 'member.id.length > 0 &&',
    also: {
      file: 'plan/changes/membership.ts',
      from: "const mayServe = plan.settings.promote === 'any' || memberOf(plan, sealed.node)?.mayServe === true",
      to: 'const mayServe = memberOf(plan, sealed.node) !== undefined',
    },
  },
  {
    name: 'membership: a joiner is named before the dead one is gone',
    file: 'rollouts/priorities.ts',
    from: '  serversChange,\n',
    to: '',
  },
  {
    name: 'membership: a leader outside the datastore keeps the lead',
    file: 'membership/server-replacement.ts',
    from: '  if (act.node === state.id || (isMember(act.node) && !isMember(state.id) && successor !== null)) {',
    to: '  if (act.node === state.id) {',
    also: { from: '  if (handsOverRemoval(step, plan, act, removal)) return\n', to: '' },
  },
  {
    name: 'commands: the claimed origin is not verified',
    file: 'command-routing.ts',
    from: '  if (ordered.operator === null && (ordered.origin !== from || !isServer(plan, from))) {',
    to: '  if (ordered.operator === null && !isServer(plan, ordered.origin)) {',
  },
  {
    name: 'commands: an operator’s signature is not checked',
    file: 'plan/commands.ts',
    from: '    crypto.verify(signed.operator, commandStatement(era, command, signed.index), signed.signature)',
    to: '    signed.signature.length > 0',
  },
  {
    name: 'commands: a replay is carried out again',
    file: 'plan/changes/commands.ts',
    from: '  if (plan.commands.some(({ id }) => id === ordered.id))\n',
    to: '  if (plan.commands.some(({ id }) => id === ordered.id && plan.acts < 0))\n',
    also: {
      file: 'command-routing.ts',
      from: '  if (plan.commands.some(({ id }) => id === ordered.id)) {\n',
      to: '  if (plan.commands.some(({ id }) => id === ordered.id && plan.acts < 0)) {\n',
    },
  },
  {
    name: 'admission: nobody asks for approval',
    file: 'plan/changes/admission.ts',
    from: "const isOpen = plan.settings.admission === 'open'",
    to: 'const isOpen = plan.members.length > 0',
    also: {
      file: 'membership/admission.ts',
      from: "if (plan.settings.admission === 'approve' && !isBack) answer('pending')",
      to: "if (plan.members.length === 0) answer('pending')",
    },
  },
  {
    name: 'revoked: a revoked node is not blocked',
    file: 'plan/changes/commands.ts',
    from: "  const settings = { ...plan.settings, admission: 'approve' as const }\n",
    to: '  const settings = { ...plan.settings }\n',
  },
  {
    name: 'departed: the address is given again',
    file: 'plan/changes/membership.ts',
    from: '    departed: all.filter((one) => one !== forgotten),\n',
    to: '    departed: all.filter((one) => one !== forgotten),\n    ...{ nextAddress: plan.nextAddress - 1 },\n',
  },
  {
    name: 'departed: the name is given again',
    file: 'plan/changes/membership.ts',
    from: '    ...[...plan.members, ...plan.departed].map(({ name }) => name),\n',
    to: '    ...plan.members.map(({ name }) => name),\n',
  },
  {
    name: 'departed: removed nodes are not notified',
    file: 'membership/departure.ts',
    from: "  send(step, to, { kind: 'plan.share', certified })\n",
    to: '',
    also: {
      file: 'consensus/replication.ts',
      from: '  const others = [...members].filter((id) => !voters.includes(id))\n',
      to: '  const others = [...members].filter((id) => !voters.includes(id) && !certified.plan.departed.some((left) => left.id === id))\n',
    },
  },
]
