/** A cluster of the servers a, b and c and the agent d, with one volume, for tests of pure decisions. */
import { parseBackupPolicy } from '../../../src/features/volumes/core/policy.ts'
import {
  type BackupCopy,
  type ClusterView,
  type LocalVolume,
  recordSchema,
  type VolumeRecord,
} from '../../../src/features/volumes/core/record.ts'
import type { LocatedSnapshot } from '../../../src/features/volumes/core/snapshots.ts'

export const CLAIM = 'shop/till'

export const viewOf = (self: string, changes: Partial<ClusterView> = {}, unreachable = ''): ClusterView => ({
  cluster: 'ours',
  self,
  isLeader: self === 'a',
  machines: [...'abcd'].map((id) => ({
    id,
    name: id,
    address: id,
    isServer: id !== 'd',
    isReady: true,
    alive: !unreachable.includes(id),
  })),
  removed: [],
  backupIntervalMs: 3_600_000,
  now: 0,
  offSiteLocations: [],
  destinationsWithApp: () => null,
  ...changes,
})

export const till = (machine: string, record: Partial<VolumeRecord> = {}): LocalVolume => ({
  name: 'pvc-1',
  claim: CLAIM,
  machine,
  path: '/storage/till',
  policy: parseBackupPolicy({}),
  object: {},
  record: { ...recordSchema.parse({ volume: 'pvc-1', claim: CLAIM, cluster: 'ours', since: 0 }), ...record },
})

export const copyOn = (place: string): BackupCopy => ({ place, fault: null, checkedAt: null, damage: null })

/** The record of a backup on these servers, such as `ab`. The first is the backup server. */
export function savedOn([keeper = '', ...others]: string, at: number): Partial<VolumeRecord> {
  return {
    keeper,
    triedAt: at,
    backup: { at, kind: 'consistent', bytes: 1, pausedMs: 0, misfit: null },
    copies: [copyOn(keeper)],
    storedOn: { at, servers: [keeper, ...others] },
    secondCopy: others.map(copyOn)[0],
  }
}

export const backupOn = (server: string, at: number): LocatedSnapshot => ({
  id: `${server}${at}`.padStart(64, '0'),
  at,
  kind: 'consistent',
  bytes: 1,
  machine: 'a',
  volume: 'pvc-1',
  cluster: 'ours',
  server,
  store: 'server',
  place: server,
})
