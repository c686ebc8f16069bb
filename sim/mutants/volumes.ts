/** Planted bugs of the volume jobs. muster 0.3.0 had each of them. */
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
    name: 'volumes: a backup counts as off site without its app',
    rule: 18,
    faults: ['reinstall'],
    file: `${CORE}/protection.ts`,
    from: 'view.placesWithApp(volume)?.includes(place)',
    to: 'true',
  },
  {
    name: 'volumes: only the next backup copies to a bucket that is back',
    rule: 18,
    faults: ['bucket'],
    file: `${CORE}/jobs.ts`,
    from: 'elapsed.sinceJob >= COPY_RETRY_MS',
    to: 'false',
  },
  {
    name: 'volumes: the backup with the latest date is restored',
    rule: 19,
    faults: ['jump'],
    file: `${CORE}/snapshots.ts`,
    from: 'serial ?? at',
    to: 'at',
  },
  {
    name: 'volumes: the backup of an emptied volume is restored',
    rule: 19,
    faults: ['wipe'],
    file: `${CORE}/snapshots.ts`,
    from: 'one.at === at || !hasShrunk(one)',
    to: 'true',
  },
  {
    name: 'volumes: the empty volume of a recreated claim is restored',
    rule: 19,
    faults: ['reinstall'],
    file: `${JOBS}/back-up.ts`,
    from: 'last ? baselineAfter(last)',
    to: 'last ? 0',
  },
  {
    name: 'volumes: one future date expires the backups of a deleted claim',
    rule: 20,
    faults: ['jump', 'reinstall'],
    file: `${CORE}/snapshots.ts`,
    from: 'weeksAfter(one) >= WEEKS',
    to: 'sound.some(({ at }) => at - one.at > WEEKS * WEEK_MS)',
  },
  {
    name: 'volumes: a server that lost its order still deletes the PersistentVolume',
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
    name: 'volumes: a lease is judged by two wall clocks',
    rule: 21,
    faults: ['skew'],
    file: `${CORE}/jobs.ts`,
    from: 'elapsed.sinceRenewal <',
    to: 'Math.abs(view.now - order.at) <',
  },
  {
    name: 'volumes: a save blocks a restore',
    rule: 21,
    faults: ['bucket'],
    file: `${JOBS}/place-order.ts`,
    from: "order.kind === 'save' ||",
    to: '',
  },
  {
    name: 'volumes: a move blocks a restore',
    rule: 21,
    faults: ['skew'],
    file: `${JOBS}/place-order.ts`,
    from: "order.kind === 'move' && isCancellable(order)",
    to: 'false',
  },
  {
    name: 'volumes: a save waits forever for the bucket',
    rule: 21,
    faults: ['bucket'],
    file: `${JOBS}/deadlines.ts`,
    from: 'failures < 2',
    to: 'true',
  },
  {
    name: 'volumes: a full server keeps getting the backups',
    rule: 21,
    faults: ['full'],
    file: `${CORE}/jobs.ts`,
    from: 'fullAt === undefined ||',
    to: 'true ||',
  },
]
