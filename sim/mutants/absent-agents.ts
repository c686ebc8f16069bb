/** Planted bugs in rollouts that go on without an unreachable agent. */
import type { Mutant } from './mutant.ts'

export const absentAgentMutants: readonly Mutant[] = [
  {
    name: 'absent: a rollout is never deferred',
    file: 'rollouts/deferral.ts',
    from: "  if (!supportsField(plan, 'cause.defer')) return false\n",
    to: "  if (supportsField(plan, 'cause.defer')) return false\n",
  },
  {
    name: 'absent: an OS upgrade waits for deferred settings',
    schedule: 'absent-a-rollout-is-never-deferred',
    file: 'plan/deferral.ts',
    from: "  isSettingsBlocking(plan) && rolloutOf(plan, 'settings')?.state === 'running'\n",
    to: "  rolloutOf(plan, 'settings')?.state === 'running' && (plan.os !== null || isSettingsBlocking(plan))\n",
  },
  {
    name: 'absent: a new command replaces a missed one',
    file: 'plan/changes/command-rollout.ts',
    from: '  return withQueue(rollout, queued)\n',
    to: '  return withQueue(rollout, queued.slice(1))\n',
  },
  {
    name: 'absent: missed commands run in reverse order',
    schedule: 'absent-a-new-command-replaces-a-missed-one',
    file: 'rollouts/command-rollout.ts',
    from: '  const dueCommand = commands.find(',
    to: '  const dueCommand = commands.findLast(',
    also: { file: 'plan/changes/command-rollout.ts', from: 'hasEarlierCommand(plan, node)', to: 'false' },
  },
  {
    name: 'absent: the servers exceed the version skew',
    file: 'plan/lagging-agents.ts',
    from: '  if (desiredVersion === null) return null\n',
    to: '  if (desiredVersion === null || layers.length > 0) return null\n',
  },
]
