/** Decides how a recovery restores what a backup has besides the cluster settings: webhook, bucket and key labels. */
import { isDeepStrictEqual } from 'node:util'
import { has } from '../../core/base/levels.ts'
import type { Command } from '../../core/plan/commands.ts'
import type { Plan } from '../../core/plan/plan.ts'
import type { WebhookSetting } from '../alerts/api.ts'
import type { OtherSettings } from '../backups/saved-settings.ts'
import type { SealedSetting } from '../sealed-settings/sealed-setting.ts'
import type { Missing } from './core/merge-settings.ts'

export interface NewCluster {
  readonly plan: Pick<Plan, 'level' | 'labels'>
  readonly webhook: Pick<SealedSetting<WebhookSetting>, 'schema' | 'value' | 'changeTo'>
  readonly hasBucket: boolean
  readonly isDrill: boolean
  readonly keepsSettings: boolean
}

interface Restored {
  readonly commands: Command[]
  readonly missing: Missing[]
}

export function restoreOtherSettings(saved: OtherSettings, cluster: NewCluster): Restored {
  const parts = [restoreLabels(saved, cluster), restoreWebhook(saved, cluster), checkBucket(saved, cluster)]
  return {
    commands: parts.filter((part) => part !== null && 'verb' in part),
    missing: parts.filter((part) => part !== null && 'why' in part),
  }
}

function restoreLabels({ labels = [] }: OtherSettings, { plan }: NewCluster): Command | Missing | null {
  const lacking = labels.filter(({ key }) => !plan.labels?.some((known) => known.key === key))
  if (lacking.length === 0) return null
  if (has(plan, 'plan.labels'))
    return { verb: 'config', settings: {}, acceptDowntime: false, labels: lacking }
  return {
    what: 'the labels of the keys',
    why: 'the format level is too low; run `muster level raise`, and `muster operator add KEY --why LABEL`',
  }
}

function restoreWebhook(saved: OtherSettings, cluster: NewCluster): Command | Missing | null {
  const { webhook } = cluster
  if (saved.webhook === undefined || isDeepStrictEqual(saved.webhook, webhook.value())) return null
  const missing = (why: string): Missing => ({ what: 'the webhook', why })
  if (cluster.isDrill) return missing('a drill sends no alerts')
  if (cluster.keepsSettings) return missing('--keep-settings was given')
  if (webhook.value() !== null) return missing('this cluster has a different webhook, which takes precedence')
  const value = webhook.schema.safeParse(saved.webhook).data
  if (value === undefined || !has(cluster.plan, 'command.sealed-setting'))
    return missing('this cluster’s format level is too low for it; run `muster events webhook set`')
  return { verb: 'sealed-setting', ...webhook.changeTo(value) }
}

/** A backup has no credentials for the bucket, because the network token decrypts it, and agents know that token. */
function checkBucket({ bucketUrl }: OtherSettings, { hasBucket, isDrill }: NewCluster): Missing | null {
  if (bucketUrl === undefined || hasBucket || isDrill) return null
  return {
    what: 'the bucket',
    why: `backups do not contain its credentials; run \`muster snapshot bucket set ${bucketUrl}\``,
  }
}
