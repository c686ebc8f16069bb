/** Decides how a recovery restores what a backup has besides the cluster settings, such as the webhook. */
import { isDeepStrictEqual } from 'node:util'
import { levelOf, supportsField } from '../../core/base/levels.ts'
import type { Command } from '../../core/plan/commands.ts'
import type { Plan } from '../../core/plan/plan.ts'
import { REVOKED_KEYS_MAX } from '../../core/plan/revoked-keys.ts'
import { levelOfSealed } from '../../core/plan/sealed-settings.ts'
import type { HeartbeatSetting, WebhookSetting } from '../alerts/api.ts'
import type { OtherSettings } from '../backups/saved-settings.ts'
import type { SealedSetting } from '../sealed-settings/sealed-setting.ts'
import type { UnrestoredItem } from './core/merge-settings.ts'

type Restorable<Value> = Pick<SealedSetting<Value>, 'name' | 'schema' | 'value' | 'changeTo'>

export interface NewCluster {
  readonly plan: Pick<Plan, 'level' | 'labels' | 'revokedKeys'>
  readonly webhook: Restorable<WebhookSetting>
  readonly heartbeat: Restorable<HeartbeatSetting>
  readonly hasBucket: boolean
  readonly isDrill: boolean
  readonly keepsSettings: boolean
}

interface Restored {
  readonly commands: Command[]
  readonly unrestoredItems: UnrestoredItem[]
}

export function restoreOtherSettings(saved: OtherSettings, cluster: NewCluster): Restored {
  const parts = [
    restoreLabels(saved, cluster),
    restoreRevocations(saved, cluster),
    restoreReceiver(saved.webhook, cluster.webhook, cluster),
    restoreReceiver(saved.heartbeat, cluster.heartbeat, cluster),
    checkBucket(saved, cluster),
  ]
  return {
    commands: parts.filter((part) => part !== null && 'verb' in part),
    unrestoredItems: parts.filter((part) => part !== null && 'why' in part),
  }
}

function restoreLabels(
  { labels = [] }: OtherSettings,
  { plan }: NewCluster,
): Command | UnrestoredItem | null {
  const missingLabels = labels.filter(({ key }) => !plan.labels?.some((label) => label.key === key))
  if (missingLabels.length === 0) return null
  if (supportsField(plan, 'plan.labels')) {
    return { verb: 'config', settings: {}, acceptDowntime: false, labels: missingLabels }
  }
  return {
    what: 'the labels of the keys',
    why: 'the format level is too low; run `muster level raise`, and `muster operator add KEY --why LABEL`',
  }
}

function restoreRevocations(
  { revokedKeys = [] }: OtherSettings,
  { plan }: NewCluster,
): Command | UnrestoredItem | null {
  // A full list keeps files from adding any key, so the revocations that do not fit still hold.
  const { revokedKeys: recorded = [] } = plan
  const room = Math.max(0, REVOKED_KEYS_MAX - recorded.length)
  const revoke = revokedKeys.filter((key) => !recorded.includes(key)).slice(0, room)
  if (revoke.length === 0) return null
  if (supportsField(plan, 'plan.revokedKeys')) {
    return { verb: 'config', settings: {}, acceptDowntime: false, revoke }
  }
  return {
    what: 'the list of revoked keys',
    why: 'the format level is too low; run `muster level raise`, and apply the fleet folder again',
  }
}

/**
 * Restores the webhook or the heartbeat. Returns the command for that, the reason against it, or null if none is
 * needed.
 */
function restoreReceiver<Value>(
  saved: unknown,
  setting: Restorable<Value>,
  cluster: NewCluster,
): Command | UnrestoredItem | null {
  const { name } = setting
  if (saved === undefined || isDeepStrictEqual(saved, setting.value())) return null
  const missing = (reason: string): UnrestoredItem => ({ what: `the ${name}`, why: reason })
  if (cluster.isDrill) return missing('a drill sends no alerts')
  if (cluster.keepsSettings) return missing('--keep-settings was given')
  if (setting.value() !== null) return missing(`this cluster has a different ${name}, which takes precedence`)

  const value = setting.schema.safeParse(saved).data
  if (value === undefined || levelOf(cluster.plan) < levelOfSealed(name)) {
    return missing(
      'this cluster’s format level is too low for it; run `muster level raise`, and set it again',
    )
  }
  return { verb: 'sealed-setting', ...setting.changeTo(value) }
}

/** A backup has no credentials for the bucket, because the network token decrypts it, and agents know that token. */
function checkBucket(
  { bucketUrl }: OtherSettings,
  { hasBucket, isDrill }: NewCluster,
): UnrestoredItem | null {
  if (bucketUrl === undefined || hasBucket || isDrill) return null
  return {
    what: 'the bucket',
    why: `backups do not contain its credentials; run \`muster snapshot bucket set ${bucketUrl}\``,
  }
}
