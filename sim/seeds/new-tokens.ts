/** Adds token rotations, often after a revocation. */

import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

/** The delay from a revocation to the rotation, and from the rotation to reopening admission. */
const SOON_MS = 5_000

export const withNewTokens: ScheduleExtension = (schedule, random) => {
  const { calmAt, machines } = schedule
  const revoked = schedule.faults.find((fault) => fault.kind === 'command' && fault.verb === 'revoke')
  if (!random.perMille(revoked === undefined ? 200 : 600)) return schedule
  const faults: Fault[] = [...schedule.faults]
  for (let i = random.pick([1, 1, 2, 4]); i > 0; i--) {
    const at = revoked === undefined || random.perMille(300) ? random.below(calmAt) : revoked.at + SOON_MS * i
    const machine = random.below(machines.length)
    faults.push({ kind: 'rotate', at: Math.min(at, calmAt), machine, acceptDowntime: random.perMille(700) })
    if (!random.perMille(500)) continue
    const open = {
      machine,
      other: machine,
      kind: 'command',
      verb: 'config',
      as: 'agent',
      authorized: true,
    } as const
    faults.push({ at: Math.min(at + SOON_MS, calmAt), ...open })
  }
  return { ...schedule, faults }
}
