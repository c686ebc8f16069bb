/** The planted bugs of guarded commands: rule 6. */
import type { Mutant } from './mutant.ts'

export const guardedCommandMutants: readonly Mutant[] = [
  {
    name: 'guarded command: servers restart together after their Nodes are deleted',
    file: 'guarded-commands/phase.ts',
    from: '  const act = ownLock(state)\n',
    to: '  const act = ownLock(state)\n  if (state.distribution.awaitsRestart) return true\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the lock holder and a restore wait for each other',
    file: 'guarded-commands/guarded-command.ts',
    from: 'isRestoreDue(plan) ? isSystemHealthy(state) : isMachineHealthy(state)',
    to: 'isMachineHealthy(state)',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the lock is released by a timeout',
    file: 'guarded-commands/guarded-command.ts',
    from: '  if (!begun.began) signResult(step, plan, begun)\n',
    to: '  if (!begun.began || now - (errand.wanted?.at ?? now) >= GUARDED_COMMAND_ABANDONED_MS) signResult(step, plan, begun)\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the lock is released before the node is healthy',
    file: 'guarded-commands/guarded-command.ts',
    from: '  else if (\n    !isOver(state, begun) ||\n    !isHealthyAgain(state, plan) ||\n    (isOrdered && verdictOn(state, attempt) === null)\n  )\n',
    to: '  else if (!isOver(state, begun))\n',
    also: {
      from: '    if (now - errand.wellSince >= OS_STEADY_MS && !awaitsChecks(state)) signResult(step, plan, begun)\n',
      to: '    signResult(step, plan, begun)\n',
    },
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: a running command counts as finished',
    schedule: 'guarded-command-the-lock-is-released-by-a-timeout',
    file: 'guarded-commands/phase.ts',
    from: '  return isAnotherBoot || errand.over === begun.attempt\n',
    to: '  return true\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: a command starts without a permit',
    schedule: 'guarded-command-the-lock-is-released-by-a-timeout',
    file: 'guarded-commands/guarded-command.ts',
    from: '  if (asking !== null && state.acts.permitted === attempt) {\n',
    to: '  if (asking !== null) {\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the quorum check counts dead servers',
    file: 'locks/permits.ts',
    from: '  if (!facts.healthy) return false\n',
    to: '  if (id !== node) return true\n',
    also: {
      file: 'guarded-commands/queue.ts',
      from: '  const lack = acceptDowntime ? null : whyNotSpared(step, plan, node)\n',
      to: '  const lack = acceptDowntime && whyNotSpared(step, plan, node)?.all === 0 ? whyNotSpared(step, plan, node) : null\n',
    },
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the leader runs a command without transferring leadership',
    schedule: 'guarded-command-the-lock-is-released-by-a-timeout',
    file: 'plan/changes/guarded-command.ts',
    from: '  node === leader && plan.voters.length > 1\n',
    to: '  node === leader && plan.voters.length > 99\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: a daemon restart forgets a started command',
    schedule: 'guarded-command-the-lock-is-released-by-a-timeout',
    file: 'guarded-commands/phase.ts',
    from: '  return errand !== null && errand.era === era && errand.attempt === attempt ? errand : null\n',
    to: '  return errand?.era === era && errand.attempt === attempt && !errand.began ? errand : null\n',
  },
]
