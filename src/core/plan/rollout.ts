/**
 * One view of all rollouts, which the plan stores in their released forms. Their states: changes/rollout.ts.
 */
import type { NodeId } from '../base/ids.ts'
import { osLeft } from './os.ts'
import type { Plan } from './plan.ts'
import { agentsLeft, serversLeft } from './revisions.ts'

export type RolloutKind = 'settings' | 'image' | 'command'
export const ROLLOUT_KINDS: readonly RolloutKind[] = ['settings', 'image', 'command']

interface Turn {
  readonly node: NodeId
  /** A person can end the turn by it; 0 if not. */
  readonly attempt: number
}

export interface Rollout {
  readonly kind: RolloutKind
  readonly number: number
  /** Paused: by a person, or after the canaries. */
  readonly state: 'running' | 'paused' | 'halted' | 'aborted' | 'done'
  readonly reason: string | null
  /** Rule 6. */
  readonly acceptDowntime: boolean
  readonly maxUnavailable: number
  readonly canary: number
  readonly isCanaryPassed: boolean
  /** Including those in their turn. */
  readonly left: readonly NodeId[]
  readonly moved: readonly NodeId[]
  /** Of the act: a server, or any machine that runs a command. */
  readonly holder: NodeId | null
  /** Agents. */
  readonly under: readonly Turn[]
  /** Since the last resume. */
  readonly failed: readonly (Turn & { readonly reason: string })[]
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

/** `left` and `holder` are derived, not stored. */
export function storeRollout(plan: Plan, changed: Rollout): Partial<Pick<Plan, 'rollout' | 'os' | 'errand'>> {
  const { kind, state, reason, acceptDowntime, isCanaryPassed, left, moved, holder, under, failed } = changed
  const { rollout, os, errand } = plan
  const common = { reason, acceptDowntime, moved: [...moved] }
  switch (kind) {
    case 'settings': {
      if (rollout === null || state === 'aborted') return {}
      if (state === 'done')
        return { rollout: { ...rollout, state, reason, before: null, left: [], moved: [], under: [] } }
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
      // A command that is done or aborted leaves the plan: older releases would not read it.
      if (errand === undefined || state === 'aborted' || state === 'done') return { errand: undefined }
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
  const isOther = (turn: Turn): boolean => turn.node !== node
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
      },
    }),
  }
}
