/** Provides one interface to the differently stored rollouts of settings, OS images and commands. */

import type { NodeId } from '../base/ids.ts'
import { withQueue } from './command-rollout.ts'
import { osRolloutRemainingNodes } from './os.ts'
import type { Plan } from './plan.ts'
import { agentsToUpdate, serversToUpdate } from './revisions.ts'

export type RolloutKind = 'settings' | 'image' | 'command'
export const ROLLOUT_KINDS: readonly RolloutKind[] = ['settings', 'image', 'command']

interface RolloutStep {
  readonly node: NodeId
  /** The ID of this rollout step, which an operator can pass to `muster lock break`. 0 if the step has no ID. */
  readonly attempt: number
}

export interface Rollout {
  readonly kind: RolloutKind
  readonly number: number
  /** A rollout is `paused` by an operator, or automatically after its canaries. */
  readonly state: 'running' | 'paused' | 'halted' | 'aborted' | 'done'
  readonly reason: string | null
  /** Take servers down even if the cluster loses its quorum meanwhile (rule 6 of docs/protocol.md). */
  readonly acceptDowntime: boolean
  readonly maxUnavailable: number
  readonly canary: number
  readonly isCanaryPassed: boolean
  /** The machines that are not updated yet, including those whose rollout step is in progress. */
  readonly left: readonly NodeId[]
  /** The machines that have completed their rollout step. */
  readonly completed: readonly NodeId[]
  /** The machine that currently holds the disruption lock for this rollout. Agents need it only for `muster run`. */
  readonly holder: NodeId | null
  /** The agents whose rollout step is in progress. */
  readonly under: readonly RolloutStep[]
  /** The rollout steps that have failed since the rollout was last resumed. */
  readonly failed: readonly (RolloutStep & { readonly reason: string })[]
}

const NO_CANARY = { canary: 0, isCanaryPassed: true } as const

export function rolloutOf(plan: Plan, kind: RolloutKind): Rollout | null {
  const { act: lock, rollout, os, errand: commandRollout } = plan

  switch (kind) {
    case 'settings': {
      if (rollout === null || rollout.before === null) return null
      const { number, state, reason, acceptDowntime, maxUnavailable, moved } = rollout
      return {
        kind,
        number,
        state,
        reason,
        acceptDowntime,
        maxUnavailable,
        ...NO_CANARY,
        completed: moved,
        left: [...serversToUpdate(plan), ...agentsToUpdate(plan)],
        holder: lock?.kind === 'upgrade' ? lock.node : null,
        under: rollout.under.map((node) => ({ node, attempt: 0 })),
        failed: [],
      }
    }
    case 'image': {
      if (os === null) return null
      const { number, state, reason, policy, isCanaryPassed, moved, under, failed } = os
      const { acceptDowntime, maxUnavailable, canary } = policy
      return {
        kind,
        number,
        state,
        reason,
        acceptDowntime,
        maxUnavailable,
        canary,
        isCanaryPassed,
        completed: moved,
        left: osRolloutRemainingNodes(plan, os),
        holder: lock?.kind === 'reboot' ? lock.node : null,
        under,
        failed,
      }
    }
    case 'command': {
      if (commandRollout === undefined) return null
      const { number, state, reason, acceptDowntime, left, moved, attempt: lockId, failed } = commandRollout
      return {
        kind,
        number,
        state,
        reason,
        acceptDowntime,
        maxUnavailable: 1,
        ...NO_CANARY,
        left,
        completed: moved,
        holder: lock?.kind === 'run' && lock.attempt === lockId ? lock.node : null,
        under: [],
        failed: failed === null ? [] : [{ node: failed, attempt: 0, reason: reason ?? '' }],
      }
    }
  }
}

/** Converts a rollout from the common `Rollout` form back to the fields in which its kind is stored. */
export function storeRollout(plan: Plan, updated: Rollout): Partial<Pick<Plan, 'rollout' | 'os' | 'errand'>> {
  const {
    kind,
    state,
    reason,
    acceptDowntime,
    isCanaryPassed,
    left,
    completed: moved,
    holder,
    under,
    failed,
  } = updated
  const { rollout, os, errand: commandRollout } = plan
  const commonFields = { reason, acceptDowntime, moved: [...moved] }

  switch (kind) {
    case 'settings': {
      if (rollout === null || state === 'aborted') return {}
      if (state === 'done') {
        return { rollout: { ...rollout, state, reason, before: null, left: [], moved: [], under: [] } }
      }
      return { rollout: { ...rollout, ...commonFields, state, under: under.map(({ node }) => node) } }
    }
    case 'image': {
      if (os === null || state === 'done') return {}
      const { acceptDowntime: _, ...osFields } = commonFields
      const policy = { ...os.policy, acceptDowntime }
      return {
        os: { ...os, ...osFields, state, policy, isCanaryPassed, under: [...under], failed: [...failed] },
      }
    }
    case 'command': {
      // Delete a finished or aborted `muster run --all` rollout from the plan, because older releases cannot parse it
      // in those states.
      if (commandRollout === undefined || state === 'aborted' || state === 'done') {
        const queued = commandRollout?.queued ?? []
        const newestCommand = queued.at(-1)
        return { errand: newestCommand && withQueue(newestCommand, queued.slice(0, -1)) }
      }

      const lockId = holder === null ? null : commandRollout.attempt
      return {
        errand: {
          ...commandRollout,
          ...commonFields,
          state,
          left: [...left],
          attempt: lockId,
          failed: failed.at(-1)?.node ?? null,
        },
      }
    }
  }
}

/** Returns the plan's rollouts with every reference to this node removed. */
export function rolloutsWithoutNode(
  { rollout, os, errand: commandRollout, act: lock }: Plan,
  node: NodeId,
): Pick<Plan, 'rollout' | 'os' | 'errand'> {
  const withoutId = (nodes: readonly NodeId[]): NodeId[] => nodes.filter((id) => id !== node)
  const isOther = (rolloutStep: RolloutStep): boolean => rolloutStep.node !== node
  const { queued = [] } = commandRollout ?? {}
  const stillQueued = queued.map((command) => ({
    ...command,
    left: withoutId(command.left),
    moved: withoutId(command.moved),
  }))

  return {
    rollout: rollout && {
      ...rollout,
      moved: withoutId(rollout.moved),
      under: withoutId(rollout.under),
      left: rollout.left.map((layer) => ({ ...layer, nodes: withoutId(layer.nodes) })),
    },
    os: os && {
      ...os,
      moved: withoutId(os.moved),
      under: os.under.filter(isOther),
      failed: os.failed.filter(isOther),
    },
    ...(commandRollout !== undefined && {
      errand: {
        ...commandRollout,
        left: withoutId(commandRollout.left),
        moved: withoutId(commandRollout.moved),
        attempt: lock?.kind === 'run' && lock.node === node ? null : commandRollout.attempt,
        failed: commandRollout.failed === node ? null : commandRollout.failed,
        ...(queued.length > 0 && { queued: stillQueued }),
      },
    }),
  }
}
