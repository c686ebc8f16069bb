/** Adds an OS rollback with a datastore restore, during the rollout or long after it. */

import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'

/** After this time, all machines have booted the new image unless something blocks them. */
const LATER_MS = 300_000
/** The faults that would prevent or delay the OS rollout and its rollback. */
const CONFLICTING: ReadonlySet<Fault['kind']> = new Set(['configure', 'steer', 'rotate', 'steer-os'])

export const withRestores: ScheduleExtension = (schedule, random) => {
  const canRestore = schedule.cluster.distribution === 'k3s' && schedule.cluster.k3s?.external !== true
  if (!canRestore || !schedule.faults.some(({ kind }) => kind === 'upgrade') || !random.perMille(700))
    return schedule
  const isAlone = random.perMille(800)
  const faults = schedule.faults
    .filter(({ kind }) => !isAlone || !CONFLICTING.has(kind))
    .map((fault): Fault => {
      if (fault.kind !== 'upgrade') return fault
      const image = random.perMille(700) ? `good-${fault.at}` : fault.image
      return { ...fault, image, policy: { ...fault.policy, snapshot: true, canary: 0, acceptDowntime: true } }
    })
  let { calmAt } = schedule
  for (const { kind, at, machine } of [...faults]) {
    if (kind !== 'upgrade' || random.perMille(200)) continue
    const then = at + random.pick([40_000, 150_000, LATER_MS, LATER_MS])
    faults.push({ kind: 'steer-os', at: then, machine, to: 'rollback', restoreSnapshot: true })
    if (random.perMille(150)) faults.push({ kind: 'steer-os', at: then + 30_000, machine, to: 'abort' })
    calmAt = Math.max(calmAt, then + 30_000)
  }
  return { ...schedule, calmAt, faults }
}
