/** Planted bugs in the jobs that back up, restore and move volumes. */
import type { Fault } from '../volumes/scenario.ts'
import type { Mutant } from './mutant.ts'

export interface VolumeMutant extends Mutant {
  /** The rule that the bug violates, and the faults that reveal it. */
  readonly rule: number
  readonly faults: readonly Fault[]
}

const CORE = '../features/volumes/core'
const JOBS = '../features/volumes/backup-server'

export const volumeMutants: readonly VolumeMutant[] = [
  {
    name: 'volumes: a volume counts as protected off site although no datastore backup there has its app',
    rule: 18,
    faults: ['reinstall'],
    file: `${CORE}/protection.ts`,
    from: 'view.placesWithApp(volume)?.includes(place)',
    to: 'true',
  },
  {
    name: 'volumes: a failed copy to the S3 bucket is not retried until the next backup',
    rule: 18,
    faults: ['bucket'],
    file: `${CORE}/jobs.ts`,
    from: 'elapsed.sinceJob >= COPY_RETRY_MS',
    to: 'false',
  },
  {
    name: 'volumes: a restore selects the backup by timestamp instead of serial number',
    rule: 19,
    faults: ['jump'],
    file: `${CORE}/snapshots.ts`,
    from: 'serial ?? at',
    to: 'at',
  },
  {
    name: 'volumes: a restore defaults to a backup that was made after the volume lost its data',
    rule: 19,
    faults: ['wipe'],
    file: `${CORE}/snapshots.ts`,
    from: 'one.at === at || !hasShrunk(one)',
    to: 'true',
  },
  {
    name: 'volumes: a restore defaults to the empty backup of a recreated PVC',
    rule: 19,
    faults: ['reinstall'],
    file: `${JOBS}/back-up.ts`,
    from: 'last ? baselineAfter(last)',
    to: 'last ? 0',
  },
  {
    name: 'volumes: a restore of a recreated PVC always ignores that PVC’s own backups',
    rule: 19,
    faults: ['reinstall'],
    file: `${CORE}/claims.ts`,
    from: 'isRecreated && isNew && !isEstablished',
    to: 'isRecreated',
  },
  {
    name: 'volumes: a recreated PVC counts as new for as long as its machine is down',
    rule: 19,
    faults: ['reinstall'],
    file: `${CORE}/claims.ts`,
    from: '[now, ...own.map',
    to: '[...own.map',
  },
  {
    name: 'volumes: one backup dated in the future expires all backups of a deleted PVC',
    rule: 20,
    faults: ['jump', 'reinstall'],
    file: `${CORE}/snapshots.ts`,
    from: 'weeksAfter(one) >= WEEKS',
    to: 'sound.some(({ at }) => at - one.at > WEEKS * WEEK_MS)',
  },
  {
    name: 'volumes: a backup server deletes the PersistentVolume after losing the lease on its job',
    rule: 20,
    faults: ['freeze'],
    file: `${JOBS}/execute-order.ts`,
    from: '(): Promise<void> => this.#update({})',
    to: 'async () => undefined',
  },
  {
    name: 'volumes: a delayed request deletes a PersistentVolume that was bound again',
    rule: 20,
    faults: ['freeze'],
    file: '../features/volumes/kubernetes/binding.ts',
    from: 'resourceVersion: now.metadata.resourceVersion',
    to: '',
  },
  {
    name: 'volumes: lease expiry compares the wall clocks of two machines',
    rule: 21,
    faults: ['skew'],
    file: `${CORE}/jobs.ts`,
    from: 'elapsed.sinceRenewal <',
    to: 'Math.abs(view.now - order.at) <',
  },
  {
    name: 'volumes: a restore cannot preempt a pending `volume save`',
    rule: 21,
    faults: ['bucket'],
    file: `${JOBS}/place-order.ts`,
    from: "order.kind === 'save' ||",
    to: '',
  },
  {
    name: 'volumes: a restore cannot preempt a pending `volume move`',
    rule: 21,
    faults: ['skew'],
    file: `${JOBS}/place-order.ts`,
    from: "order.kind === 'move' && isCancellable(order)",
    to: 'false',
  },
  {
    name: 'volumes: a backup never times out if the S3 bucket is unreachable',
    rule: 21,
    faults: ['bucket'],
    file: `${JOBS}/deadlines.ts`,
    from: 'failures < 2',
    to: 'true',
  },
  {
    name: 'volumes: backups are still assigned to a server whose disk is full',
    rule: 21,
    faults: ['full'],
    file: `${CORE}/jobs.ts`,
    from: 'fullAt === undefined ||',
    to: 'true ||',
  },
  {
    name: 'volumes: a deleted PVC is released because muster has replaced its machine',
    rule: 25,
    faults: ['delete', 'replace'],
    file: `${CORE}/claims.ts`,
    from: '!view.removed.includes(machine)',
    to: 'view.machines.some(({ name }) => name === machine)',
  },
  {
    name: 'volumes: a deleted PVC is released because an earlier backup has succeeded',
    rule: 25,
    faults: ['delete'],
    file: `${CORE}/claims.ts`,
    from: 'record?.outcome?.id === uid && record.outcome.ok',
    to: 'record?.outcome?.ok',
  },
  {
    name: 'volumes: the last backup of a deleted PVC is not copied after a bucket outage',
    rule: 25,
    faults: ['delete', 'bucket'],
    file: `${JOBS}/scheduler.ts`,
    from: 'needsCopy(volume, view)',
    to: 'false',
  },
  {
    name: 'volumes: the record of a deleted PVC is dropped before its last backup is off site',
    rule: 25,
    faults: ['delete', 'bucket'],
    file: `${CORE}/deleted-volumes.ts`,
    from: 'if (dependsOnServer(record, view)) return false',
    to: '',
  },
]
