/** The planted bugs of guarded commands: rule 6. */
import type { Mutant } from './mutant.ts'

export const guardedCommandMutants: readonly Mutant[] = [
  {
    name: 'guarded command: servers restart together after their Nodes are deleted',
    file: 'guarded-commands/phase.ts',
    from: '  const lock = localLock(state)\n',
    to: '  const lock = localLock(state)\n  if (state.distribution.awaitsRestart) return true\n',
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
    from: '  if (!decision.began) {\n',
    to: '  if (!decision.began || now - (commandState.lastUse?.at ?? now) >= GUARDED_COMMAND_ABANDONED_AFTER_MS) {\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the lock is released before the node is healthy',
    file: 'guarded-commands/guarded-command.ts',
    from: '    !hasCommandEnded(state, decision) ||\n    !isHealthyAgain(state, plan) ||\n    (isRolloutStep && verdictFor(state, lockId) === null)\n',
    to: '    !hasCommandEnded(state, decision)\n',
    also: {
      from: 'if (now - commandState.healthySince >= OS_HEALTHY_AFTER_MS && !awaitsChecks(state)) {',
      to: 'if (true) {',
    },
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: a running command counts as finished',
    schedule: 'guarded-command-the-lock-is-released-by-a-timeout',
    file: 'guarded-commands/phase.ts',
    from: '  return isAnotherBoot || commandState.endedLockId === decision.attempt\n',
    to: '  return true\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: a command starts without a permit',
    schedule: 'guarded-command-the-lock-is-released-by-a-timeout',
    file: 'guarded-commands/guarded-command.ts',
    from: '  if (pendingStart !== null && state.locks.permittedLockId === lockId) {\n',
    to: '  if (pendingStart !== null) {\n',
  },
  {
    seedKind: 'guarded-commands',
    name: 'guarded command: the quorum check counts dead servers',
    file: 'locks/permits.ts',
    from: '  if (!observed.healthy) return false\n',
    to: '  if (id !== node) return true\n',
    also: {
      file: 'guarded-commands/queue.ts',
      from: '  const shortfall = acceptDowntime ? null : quorumShortfallIfDown(step, plan, node)\n',
      to: '  const shortfall = acceptDowntime && quorumShortfallIfDown(step, plan, node)?.totalCount === 0 ? quorumShortfallIfDown(step, plan, node) : null\n',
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
    from: '  return decision !== null && decision.era === generationId && decision.attempt === lockId ? decision : null\n',
    to: '  return decision?.era === generationId && decision.attempt === lockId && !decision.began ? decision : null\n',
  },
]
