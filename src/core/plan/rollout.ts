/** Provides one interface to the differently stored rollouts of settings, OS images and commands. */

import type { NodeId } from '../base/ids.ts'
import { withQueue } from './command-rollout.ts'
import { osLeft } from './os.ts'
import type { Plan } from './plan.ts'
import { agentsLeft, serversLeft } from './revisions.ts'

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
  readonly moved: readonly NodeId[]
  /** The machine that currently holds the disruption lock for this rollout. Agents need it only for `muster run`. */
  readonly holder: NodeId | null
  /** The agents whose rollout step is in progress. */
  readonly under: readonly RolloutStep[]
  /** The rollout steps that have failed since the rollout was last resumed. */
  readonly failed: readonly (RolloutStep & { readonly reason: string })[]
}

const NO_CANARY = { canary: 0, isCanaryPassed: true } as const

export function rolloutOf(plan: Plan, kind: RolloutKind): Rollout | null {
  const { act, rollout, os, errand } = plan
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
        moved,
        left: [...serversLeft(plan), ...agentsLeft(plan)],
        holder: act?.kind === 'upgrade' ? act.node : null,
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
        moved,
        left: osLeft(plan, os),
        holder: act?.kind === 'reboot' ? act.node : null,
        under,
        failed,
      }
    }
    case 'command': {
      if (errand === undefined) return null
      const { number, state, reason, acceptDowntime, left, moved, attempt, failed } = errand
      return {
        kind,
        number,
        state,
        reason,
        acceptDowntime,
        maxUnavailable: 1,
        ...NO_CANARY,
        left,
        moved,
        holder: act?.kind === 'run' && act.attempt === attempt ? act.node : null,
        under: [],
        failed: failed === null ? [] : [{ node: failed, attempt: 0, reason: reason ?? '' }],
      }
    }
  }
}

/** Converts a rollout from the common `Rollout` form back to the fields in which its kind is stored. */
export function storeRollout(plan: Plan, changed: Rollout): Partial<Pick<Plan, 'rollout' | 'os' | 'errand'>> {
  const { kind, state, reason, acceptDowntime, isCanaryPassed, left, moved, holder, under, failed } = changed
  const { rollout, os, errand } = plan
  const common = { reason, acceptDowntime, moved: [...moved] }
  switch (kind) {
    case 'settings': {
      if (rollout === null || state === 'aborted') return {}
      if (state === 'done') {
        return { rollout: { ...rollout, state, reason, before: null, left: [], moved: [], under: [] } }
      }
      return { rollout: { ...rollout, ...common, state, under: under.map(({ node }) => node) } }
    }
    case 'image': {
      if (os === null || state === 'done') return {}
      const { acceptDowntime: _, ...others } = common
      const policy = { ...os.policy, acceptDowntime }
      return {
        os: { ...os, ...others, state, policy, isCanaryPassed, under: [...under], failed: [...failed] },
      }
    }
    case 'command': {
      // Delete a finished or aborted `muster run --all` rollout from the plan, because older releases cannot parse it
      // in those states.
      if (errand === undefined || state === 'aborted' || state === 'done') {
        const queued = errand?.queued ?? []
        const newest = queued.at(-1)
        return { errand: newest && withQueue(newest, queued.slice(0, -1)) }
      }
      const attempt = holder === null ? null : errand.attempt
      return {
        errand: {
          ...errand,
          ...common,
          state,
          left: [...left],
          attempt,
          failed: failed.at(-1)?.node ?? null,
        },
      }
    }
  }
}

export function withoutNode(
  { rollout, os, errand, act }: Plan,
  node: NodeId,
): Pick<Plan, 'rollout' | 'os' | 'errand'> {
  const others = (nodes: readonly NodeId[]): NodeId[] => nodes.filter((id) => id !== node)
  const isOther = (rolloutStep: RolloutStep): boolean => rolloutStep.node !== node
  const { queued = [] } = errand ?? {}
  const stillQueued = queued.map((one) => ({ ...one, left: others(one.left), moved: others(one.moved) }))
  return {
    rollout: rollout && {
      ...rollout,
      moved: others(rollout.moved),
      under: others(rollout.under),
      left: rollout.left.map((layer) => ({ ...layer, nodes: others(layer.nodes) })),
    },
    os: os && {
      ...os,
      moved: others(os.moved),
      under: os.under.filter(isOther),
      failed: os.failed.filter(isOther),
    },
    ...(errand !== undefined && {
      errand: {
        ...errand,
        left: others(errand.left),
        moved: others(errand.moved),
        attempt: act?.kind === 'run' && act.node === node ? null : errand.attempt,
        failed: errand.failed === node ? null : errand.failed,
        ...(queued.length > 0 && { queued: stillQueued }),
      },
    }),
  }
}
