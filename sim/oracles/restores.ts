/**
 * Checks that only rolled-back machines use a datastore that was restored from its snapshot. The other machines'
 * Kubernetes is newer than the data (rule 7).
 */
import { isImageOf } from '../../src/core/plan/os.ts'
import type { Machine } from '../machine/machine.ts'
import type { Oracle, Violate } from './watch.ts'

export function createRestoreOracle(violate: Violate): Oracle {
  return {
    datastoreServed: (machine: Machine, { id, restoredIn }) => {
      const os = machine.disk.durable?.certified?.plan.os
      const booted = machine.os?.booted ?? null
      if (restoredIn !== null && os?.number === restoredIn && isImageOf(os.target, booted))
        violate(7, `${machine.name} boots ${booted}, and serves ${id}, which went back to a snapshot`)
    },
  }
}
