/** The claim shop/till on the agent d of `backup-fixtures.ts`, with a current copy on the server b. */
import type { FailoverGroup } from '../../../src/features/volumes/core/failover-groups.ts'
import type { Pairing } from '../../../src/features/volumes/core/pairing.ts'
import type { LeaderFacts } from '../../../src/features/volumes/core/pairing-actions.ts'
import { parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import type { LocalVolume, VolumeRecord } from '../../../src/features/volumes/core/record.ts'
import { CLAIM, till, viewOf } from './backup-fixtures.ts'

export const PAIRING: Pairing = {
  id: '00000000-0000-4000-8000-0000000000aa',
  cluster: 'ours',
  epoch: 1,
  primary: { id: 'd', name: 'd' },
  standby: { id: 'b', name: 'b' },
  volumes: [{ claim: CLAIM, path: '/storage/till' }],
  pauseMs: 2_000,
  move: null,
}

export const annotated = (machine: string, record: Partial<VolumeRecord> = {}): LocalVolume => ({
  ...till(machine, record),
  policy: parseBackupPolicy({ 'muster.dev/failover': 'true' }),
})

type Changes = Partial<LeaderFacts> & { unreachable?: string; group?: Partial<FailoverGroup> }

/** The machines in `unreachable` count as lost, unless `lost` says otherwise. */
export function factsOf({ unreachable = '', group, ...changes }: Changes = {}): LeaderFacts {
  const volumes = changes.volumes ?? [annotated('d')]
  return {
    view: viewOf('a', {}, unreachable),
    epoch: 1,
    failoverAfterMs: 6_000,
    pairings: [PAIRING],
    volumes,
    groups: [
      {
        volumes,
        machine: volumes[0]?.machine ?? '',
        candidates: ['b', 'c'],
        obstacle: null,
        hasPods: true,
        hasRunningPod: true,
        isCordoned: false,
        images: [],
        ...group,
      },
    ],
    reports: new Map([[PAIRING.id, { id: PAIRING.id, copyAgeMs: 4_000, isProtected: true, error: null }]]),
    lost: new Set(unreachable),
    abandoned: new Set(),
    draining: null,
    ...changes,
  }
}
