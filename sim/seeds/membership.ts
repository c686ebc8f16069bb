/** Adds membership settings, operator commands and permanent machine failures to a schedule. */
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import type { ScheduleExtension } from '../engine/schedule.ts'
import type { Fault } from '../faults/list.ts'
import { COMMAND_VERBS } from '../faults/operator-requests.ts'

export const withMembership: ScheduleExtension = (schedule, random) => {
  if (random.perMille(650)) return schedule
  const { calmAt, cluster } = schedule
  const count = schedule.machines.length
  const settings: Partial<ClusterSettings> = {
    promote: random.perMille(600) ? 'any' : 'founders',
    replaceAfterMs: random.pick([0, 6_000, 12_000, 12_000, 30_000]),
    admission: random.perMille(200) ? 'approve' : 'open',
  }
  const intensity = random.pick([0, 1, 2, 4, 8])
  const verbs = COMMAND_VERBS.filter(() => random.perMille(500))
  const early = random.perMille(500) ? 30_000 : calmAt
  const when = (): number => random.below(Math.min(early, calmAt))
  const faults = Array.from({ length: verbs.length === 0 ? 0 : intensity }, (): Fault => {
    const about = { at: when(), machine: random.below(count), other: random.below(count) }
    const as = random.perMille(700) ? 'server' : 'agent'
    return { ...about, kind: 'command', verb: random.pick(verbs), as, authorized: random.perMille(800) }
  })
  // Remove a server at the worst moment, just after another server has gone down.
  if (count >= 3 && random.perMille(300)) {
    const at = 10_000 + random.below(Math.max(1, calmAt - 10_000))
    const [off, gone, issuer] = [random.below(count), random.below(count), random.below(count)]
    const outage = { point: null, skip: 0, power: true, offMs: 45_000 }
    faults.push({ at, machine: off, kind: 'crash', ...outage })
    const verb = random.pick(['remove', 'demote', 'revoke'] as const)
    const late = at + random.pick([4_000, 20_000])
    faults.push({
      at: late,
      machine: issuer,
      other: gone,
      kind: 'command',
      verb,
      as: 'agent',
      authorized: true,
    })
  }
  // At most one machine dies, so that the quorum can survive.
  if (count >= 3 && random.perMille(400))
    faults.push({ at: when(), machine: random.below(count), kind: 'dies' })
  return {
    ...schedule,
    cluster: { ...cluster, ...settings },
    operator: random.perMille(600),
    faults: [...schedule.faults, ...faults],
  }
}
