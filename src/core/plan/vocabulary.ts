/** Names the stages of a node and the types of disruption lock. `muster status` loads them without the plan's schema. */
import * as z from 'zod'

export const stageSchema = z.enum([
  'discovering',
  'founding',
  'joining',
  'meshing',
  'distributing',
  'ready',
  'blocked',
  'leaving',
])

/**
 * Returns the display name for a type of disruption lock. `upgrade` is shown as "reconfigure" and `reset` as "rebuild",
 * to avoid confusion with `muster upgrade` and `muster reset`.
 */
export const lockWord = (kind: string): string =>
  kind === 'upgrade' ? 'reconfigure' : kind === 'reset' ? 'rebuild' : kind

/** Returns the display name of a node's lifecycle stage. JSON output and `--wait` use the internal name. */
export const stageWord = (stage: z.infer<typeof stageSchema>): string =>
  stage === 'distributing' ? 'starting' : stage
