/** Names the stages of a node and the types of disruption lock. `muster status` loads them without the plan's schema. */

import * as z from 'zod'
import { assertNever } from '../base/ids.ts'
import { lockKindSchema } from './lock-kinds.ts'

/** The startup stages of a node, in order. The stages `blocked` and `leaving` can occur at any time. */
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
 * The part of k3s or k0s that fails its check, after it had been ready since its start. The node's stage is then
 * `distributing`, as during startup. A part that only a later release knows is dropped.
 */
export const unreadySchema = z.enum(['api', 'datastore', 'node']).optional().catch(undefined)
export type UnreadyPart = NonNullable<z.infer<typeof unreadySchema>>

export const UNREADY_REASONS: Readonly<Record<UnreadyPart, string>> = {
  api: 'its API is slow or does not answer',
  datastore: 'its datastore is slow or has no quorum',
  node: 'its Node is not ready',
}

/**
 * Returns the display name for a type of disruption lock. `upgrade` is shown as "reconfigure" and `reset` as "rebuild",
 * to avoid confusion with `muster upgrade` and `muster reset`.
 */
export function lockLabel(storedKind: string): string {
  const kind = lockKindSchema.safeParse(storedKind).data
  // The status of a later release may name another kind.
  if (kind === undefined) return storedKind

  switch (kind) {
    case 'upgrade':
      return 'reconfigure'
    case 'reset':
      return 'rebuild'
    case 'initialise':
    case 'join':
    case 'reboot':
    case 'run':
    case 'remove':
      return kind
    default:
      return assertNever(kind)
  }
}

/** Returns the display name of a node's lifecycle stage. JSON output and `--wait` use the internal name. */
export function stageLabel(stage: z.infer<typeof stageSchema>, unready?: UnreadyPart): string {
  if (stage !== 'distributing') return stage
  if (unready === undefined) return 'starting'
  return unready === 'node' ? 'Node not ready' : 'slow to answer'
}
