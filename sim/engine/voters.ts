/** The simulator's own check for a single voter, because oracles must not rely on the core's logic. */

import type { NodeId } from '../../src/core/base/ids.ts'

export const isOnlyVoter = (id: NodeId, voters: readonly NodeId[] | undefined): boolean =>
  voters?.length === 1 && voters[0] === id
