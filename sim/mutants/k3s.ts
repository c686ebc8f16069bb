/** The planted bugs of k3s: its rollouts and its secrets. */
import type { Mutant } from './mutant.ts'

export const k3sMutants: readonly Mutant[] = [
  {
    name: 'rollout: a server changes without a permit',
    file: 'datastore/distribution.ts',
    from: "  if (ownLock(state)?.kind === 'upgrade' && isPermitted(state)) return newestSettings(plan)\n",
    to: '  if (ownLock(state) !== null || (plan.rollout !== null && plan.voters.includes(state.id))) return newestSettings(plan)\n',
  },
  {
    name: 'rollout: a permit ignores the health of other servers',
    file: 'locks/permits.ts',
    from: '  return !isTakenDown || certified === null || mayGoDown(state, certified.plan, act)\n',
    to: '  return true\n',
    also: {
      file: 'locks/reboot-preview.ts',
      from: 'export function whyNotSpared(view: StateAt, plan: Plan, node: NodeId): QuorumLack | null {\n',
      to: 'export function whyNotSpared(view: StateAt, plan: Plan, node: NodeId): QuorumLack | null {\n  if (view.now >= 0) return null\n',
    },
  },
  {
    name: 'rollout: the leader’s own server is not the last',
    file: 'rollouts/rollout-steps.ts',
    from: "  return isLast ? 'is the leader, and goes last of the servers' : null\n",
    to: '  return isLast ? null : null\n',
    also: {
      file: 'plan/changes/settings-rollout.ts',
      from: '  if (!left.includes(node) || (node === by && left.length > 1)) return null\n',
      to: '  if (!left.includes(node) || by === null) return null\n',
    },
  },
  {
    name: 'rollout: agents do not wait for the servers',
    file: 'plan/changes/settings-rollout.ts',
    from: "  if (rollout?.state !== 'running' || serversLeft(plan).length > 0) return null\n",
    to: "  if (rollout?.state !== 'running') return null\n",
    also: {
      file: 'rollouts/settings-rollout.ts',
      from: "    next: servers.length > 0 ? 'servers' : 'agents',\n",
      to: "    next: servers.length > 0 && agents.length === 0 ? 'servers' : 'agents',\n",
    },
  },
  {
    name: 'rollout: a failure does not halt it',
    file: 'rollouts/rollout-steps.ts',
    from: "    propose(step, { kind: 'halt', node, number, reason })\n",
    to: '',
  },
  {
    name: 'rollout: a halted rollout continues',
    file: 'plan/changes/settings-rollout.ts',
    from: "  if (rollout?.state !== 'running' || plan.act !== null) return null\n",
    to: '  if (rollout === null || plan.act !== null) return null\n',
    also: {
      file: 'rollouts/settings-rollout.ts',
      from: "  if (state !== 'running' || haltForUnprepared(step, plan, course)) return ifRunning\n",
      to: '',
    },
  },
  {
    name: 'rollout: a lock ends without the new settings',
    file: 'rollouts/held-lock.ts',
    from: '  if (!facts.healthy || !facts.voter || !runsNewest(plan, facts)) return\n',
    to: '  if (!facts.healthy || !facts.voter) return\n',
  },
  {
    name: 'rollout: an agent is finished when it is ready, whatever it runs',
    file: 'rollouts/settings-rollout.ts',
    from: '  return told.ready && told.revision === revision && (settings.version ?? told.version) === told.version\n',
    to: '  return told.ready && revision >= 0 && settings !== null\n',
  },
  {
    name: 'rollout: no snapshot is waited for',
    file: 'rollouts/held-lock.ts',
    from: '  return wanted === null || wanted.taken || snapshot === wanted.name\n',
    to: '  return wanted === null || snapshot !== wanted.name || wanted.taken\n',
  },
  {
    name: 'rollout: minor versions are skipped',
    file: 'plan/revisions.ts',
    from: '  if (step > 1)\n',
    to: '  if (step > 9)\n',
  },
  {
    name: 'rollout: all get the new settings at once',
    file: 'plan/revisions.ts',
    from: '  if (target === null || rollout === null || hasMoved(plan, node)) return target\n',
    to: '  if (target === null || rollout === null || node.length > 0) return target\n',
    also: {
      file: 'datastore/distribution.ts',
      from: '  return revisionsInUse(plan).find(({ revision }) => revision === onDisk) ?? revisionFor(plan, state.id)\n',
      to: '  return onDisk === -1 ? null : revisionFor(plan, state.id)\n',
    },
  },
  {
    name: 'rollout: it never ends',
    file: 'rollouts/settings-rollout.ts',
    from: "    propose(step, { kind: 'rolled', number })\n",
    to: '',
  },
  {
    name: 'secrets: a non-member gets the agents’ secret',
    file: 'membership/secrets.ts',
    from: '  const member = memberOf(plan, from)\n',
    to: '  const member = memberOf(plan, from) ?? plan.members[0]\n',
  },
  {
    name: 'secrets: an agent runs before there is a datastore',
    file: 'datastore/distribution.ts',
    from: 'clusterId !== null && agentSecret !== null',
    to: 'agentSecret !== null',
  },
  {
    name: 'secrets: the agents’ secret is the servers’',
    file: 'membership/secrets.ts',
    from: '    current: agentSecretFrom(current, generation),\n',
    to: '    current,\n',
  },
  {
    name: 'secrets: old secrets are forgotten as soon as they are rotated',
    file: 'membership/secrets.ts',
    from: 'Uint8Array.from([...current, ...(former ?? [])])\n',
    to: 'Uint8Array.from([...current, ...(former ?? []).slice(SECRET_BYTES)])\n',
  },
  {
    name: 'secrets: a secret known to a revoked node counts as rotated',
    file: 'plan/plan.ts',
    from: '(generation === plan.agentGeneration || (server',
    to: '(generation > plan.agentGeneration || (server',
  },
]
