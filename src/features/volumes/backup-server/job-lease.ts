/**
 * One server's lease on a requested backup, restore or move, which is stored in the `order` field of each record of a
 * set. Every write checks that this server still owns the job, so a disconnected server stops once another has taken over.
 *
 * The first record is the commit point. Each change is written there first, the job ends there last, and a server that
 * takes over copies the step from there to the other records.
 */

import type { VolumeSet } from '../core/claim-sets.ts'
import type { LocalVolume, StoredVolumeRequest, VolumeRecord } from '../core/record.ts'
import { changeRecord } from '../kubernetes/records.ts'
import type { BackupServer } from './backup-server.ts'

const RENEW_INTERVAL_MS = 2_000

/** A volume of a job, with its `order` from before this server began to run the job. */
export interface JobVolume extends LocalVolume {
  readonly order: StoredVolumeRequest
}

export class JobLease {
  readonly volumes: readonly JobVolume[]
  readonly first: JobVolume
  /** The text that the CLI shows. It is stored with the next write. */
  progress: string
  readonly #server: BackupServer
  readonly #lost = new AbortController()
  readonly lost: AbortSignal = this.#lost.signal
  /** The volumes whose records still have the job. */
  #open: readonly JobVolume[]

  constructor(server: BackupServer, [first, ...others]: VolumeSet) {
    this.#server = server
    this.first = withOrder(first)
    this.volumes = [this.first, ...others.map(withOrder)]
    this.#open = this.volumes
    this.progress = this.first.order.progress
  }

  /** Takes the lease, unless a record has changed since it was read, and renews it while `task` runs. */
  async hold(task: () => Promise<void>): Promise<void> {
    const { clock, view } = this.#server
    const { step } = this.first.order
    for (const volume of this.volumes) {
      const seen = volume.order
      await changeRecord(this.#server, volume, ({ order }) => {
        if (
          order?.id !== seen.id ||
          order.by !== seen.by ||
          order.at !== seen.at ||
          order.step !== seen.step
        ) {
          throw new Error('the volume job was changed or taken over before this server could start it')
        }
        return { order: { ...seen, step, by: view().self, at: clock.now() } }
      })
    }

    const ended = new AbortController()
    const renewals = this.#renew(ended.signal)
    try {
      await task()
    } finally {
      ended.abort()
      await renewals
    }
  }

  /** Renews the lease, and throws if this server has lost it. */
  readonly confirm = (): Promise<void> =>
    this.#change(this.first, (_, order) => ({ order: this.#renewed(order) }))

  /** Changes the job in all records, and optionally other fields of those records. */
  async update(
    fields: Partial<StoredVolumeRequest>,
    recordFields: Partial<VolumeRecord> = {},
  ): Promise<void> {
    for (const volume of this.#open) {
      await this.#change(volume, (_, order) => ({
        ...recordFields,
        order: this.#renewed({ ...order, ...fields }),
      }))
    }
  }

  /** Removes the job from all records. */
  async end(change: (volume: JobVolume, record: VolumeRecord) => Partial<VolumeRecord>): Promise<void> {
    this.#open = []
    for (const volume of this.volumes.toReversed()) {
      await this.#change(volume, (record) => ({ ...change(volume, record), order: null }))
    }
  }

  async #renew(ended: AbortSignal): Promise<void> {
    while (!ended.aborted) {
      await this.update({}).catch(() => undefined)
      await this.#server.clock.sleep(RENEW_INTERVAL_MS, ended).catch(() => undefined)
    }
  }

  #renewed(order: StoredVolumeRequest): StoredVolumeRequest {
    return { ...order, at: this.#server.clock.now(), progress: this.progress }
  }

  async #change(
    volume: JobVolume,
    change: (record: VolumeRecord, order: StoredVolumeRequest) => Partial<VolumeRecord>,
  ): Promise<void> {
    await changeRecord(this.#server, volume, (record) => {
      const { order } = record
      if (order?.id === volume.order.id && order.by === this.#server.view().self) return change(record, order)
      this.#lost.abort(new Error('another server has taken over the job'))
      throw this.lost.reason
    })
  }
}

function withOrder(volume: LocalVolume): JobVolume {
  const order = volume.record?.order
  if (!order) throw new Error(`${volume.claim} has no job`)
  return { ...volume, order }
}
