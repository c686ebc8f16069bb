/** Mutations that change nothing visible, with the reason. They are found by their line's text. */
import type { MutationSite } from './site.ts'

export interface Equivalent {
  readonly file: string
  readonly at: string
  readonly change: string
  readonly why: string
}

export const equivalents: readonly Equivalent[] = [
  {
    file: 'plan/changes/settings-rollout.ts',
    at: 'const changed = { settings: { ...plan.settings, k3s: settings } }',
    change: 'part dropped: ...plan.settings → ...{}',
    why: 'whoever carries the command out puts all settings over these',
  },
  {
    file: 'file-sources.ts',
    at: 'size: z.number().int().min(0).max(ARTEFACT_BYTES_MAX).nullable(),',
    change: 'constant: 0 → 1',
    why: 'nobody has a program or an image without a byte',
  },
  {
    file: 'guarded-commands/queue.ts',
    at: 'for (const [id, { at }] of lockQueue) if (now - at >= GUARDED_COMMAND_FRESH_MS) lockQueue.delete(id)',
    change: 'boundary: >= → >',
    why: 'a millisecond of four seconds',
  },
  {
    file: 'bootstrap/bootstrap.ts',
    at: 'accepted === null || last === undefined',
    change: 'and, or: accepted === null || last === undefined → (accepted === null && last === undefined)',
    why: 'what was accepted has a last layer, always',
  },
  {
    file: 'membership/server-replacement.ts',
    at: 'term: term(0),',
    change: 'constant: 0 → 1',
    why: 'the first leadership clears what a new run has not seen yet',
  },
  {
    file: 'plan/patch.ts',
    at: 'const known = made.get(plan) ?? new Map<Digest, PlanPatch | null>()',
    change:
      'fallback only: made.get(plan) ?? new Map<Digest, PlanPatch | null>() → new Map<Digest, PlanPatch | null>()',
    why: 'patches are remembered for speed alone',
  },
  {
    file: 'consensus/voters.ts',
    at: 'return voting.accepted ?? certified ?? { term: term(0), index: -1 }',
    change: 'constant: 0 → 1',
    why: 'who has no certified plan asks for no vote and gives none',
  },
]

export const equivalentOf = ({ file, at, change }: MutationSite): Equivalent | undefined =>
  equivalents.find((one) => one.file === file && one.at === at && one.change === change)
