/** Chooses the bucket in effect on this machine, and tests a new bucket for the cluster. */
import type { BackupSettings } from '../../config/local/backups.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { Secret } from '../../core/base/secret.ts'
import { formatKeyIdSuffix, isTemporaryKey } from '../../host/base/s3/s3-keys.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { EffectiveSetting, SettingSummary } from '../sealed-settings/api.ts'
import { SealedSetting } from '../sealed-settings/sealed-setting.ts'
import type { ServedSetting } from '../sealed-settings/serve.ts'
import { type Bucket, bucketSchema } from './api.ts'
import { BackupError } from './backup-errors.ts'
import { S3Destination } from './s3-destination.ts'
import { loadS3Keys, type S3Target } from './s3-target.ts'

/** The time limit of a bucket's test, which is half of the API client's timeout. */
const TEST_TIMEOUT_MS = 60_000

const UNREADABLE_BUCKET_PROBLEM: HostProblem = {
  code: 'backup.not-copied.bucket',
  message:
    'muster cannot copy backups to the cluster’s bucket, because this server cannot decrypt the setting',
  hint: 'set the bucket again with `muster snapshot bucket set`',
}

const toS3Target = ({ url, region, keys }: Bucket): S3Target => ({
  address: url,
  region,
  keys: new Secret(keys),
})

function summaryOfTarget(target: S3Target): SettingSummary {
  const location = { url: target.address, region: target.region }
  try {
    const keys = loadS3Keys(target)
    return {
      ...location,
      key: formatKeyIdSuffix(keys),
      ...(isTemporaryKey(keys) && { credentials: 'temporary' }),
    }
  } catch {
    return { ...location, key: 'unreadable' }
  }
}

export class ClusterBucket implements ServedSetting<Bucket> {
  readonly setting: SealedSetting<Bucket>
  readonly localConfigKey = 'backups.s3'
  readonly isForAgents = false
  readonly #context: FeatureContext
  readonly #localTarget: BackupSettings['s3']
  readonly #targets = new WeakMap<Bucket, S3Target>()

  constructor(context: FeatureContext) {
    this.setting = new SealedSetting('bucket', bucketSchema, context)
    this.#context = context
    this.#localTarget = context.config.backups.s3
  }

  /** Returns the machine's own bucket, or otherwise the cluster's. The object stays the same until the bucket changes. */
  readonly target = (): S3Target | null => {
    const bucket = this.setting.value()
    if (this.#localTarget !== null || bucket === null) return this.#localTarget
    const target = this.#targets.get(bucket) ?? toS3Target(bucket)
    this.#targets.set(bucket, target)
    return target
  }

  summaryOf = (bucket: Bucket): SettingSummary => summaryOfTarget(toS3Target(bucket))

  effectiveSetting(): EffectiveSetting {
    const target = this.target()
    if (target === null) return { source: 'none', value: null }
    return { source: target === this.#localTarget ? 'machine' : 'cluster', value: summaryOfTarget(target) }
  }

  async test(bucket: Bucket, cancelled: AbortSignal): Promise<string[]> {
    const { config, origin, status } = this.#context
    const signal = AbortSignal.any([cancelled, AbortSignal.timeout(TEST_TIMEOUT_MS)])
    const destination = new S3Destination({ ...toS3Target(bucket), origin, signal })
    const { self, cluster } = status()

    try {
      const storedBackups = await destination.list()
      // A drill must not write to the production cluster's bucket, and may have read-only credentials.
      if (!config.backups.isDrill) await destination.probe()

      const foreignBackups = storedBackups.filter(({ about }) => about.cluster !== cluster.id)
      const networks = [...new Set(foreignBackups.map(({ about }) => about.network))]
      if (networks.length === 0) return []
      return [
        `${bucket.url} has backups of another cluster (${networks.join(', ')}), which this cluster never deletes. To restore a lost cluster from them, run \`muster snapshot recover\`. Otherwise, give each cluster its own prefix.`,
      ]
    } catch (error) {
      if (!(error instanceof BackupError)) throw error
      throw new BackupError(`the test on ${self.name} failed: ${error.message}`, error.hint)
    }
  }

  leftoverNotes(before: Bucket, after: Bucket | null): string[] {
    if (before.url === after?.url) return []
    return [`The older backups remain in ${before.url}, where muster no longer reads or deletes them.`]
  }

  problems(): HostProblem[] {
    return this.#localTarget === null && this.setting.isUnreadable() ? [UNREADABLE_BUCKET_PROBLEM] : []
  }

  secrets(): string[] {
    return Object.values(this.setting.value()?.keys ?? {}).filter((key) => key !== null)
  }

  revocationReminder = (): string | null => {
    if (this.#localTarget === null && this.setting.id() === null) return null
    const updateInstruction =
      this.#localTarget === null
        ? 'run `muster snapshot bucket set`'
        : `put it in ${this.#localTarget.credentialsFile} on each server`
    return `If the revoked machine was ever a server, it may know the key of the backup bucket: create a new key, ${updateInstruction}, and delete the old key at your S3 provider`
  }
}
