/** Lists the features that the daemon runs. A feature that depends on another one gets it as an argument. */

import type { Feature, FeatureContext } from '../host/daemon/feature.ts'
import { accessFeature } from './access/feature.ts'
import { ClusterWebhook } from './alerts/cluster-webhook.ts'
import { alertsFeature } from './alerts/feature.ts'
import { heartbeatFeature } from './alerts/heartbeat.ts'
import { appsFeature } from './apps/feature.ts'
import { backupsFeature } from './backups/feature.ts'
import { bundlesFeature } from './bundles/feature.ts'
import { dashboardFeature } from './dashboard/feature.ts'
import { diskEncryptionFeature } from './disk-encryption/feature.ts'
import { factoryResetFeature } from './factory-reset/feature.ts'
import { longhornFeature } from './longhorn/feature.ts'
import { placementFeature } from './placement/feature.ts'
import { recoveryFeature } from './recovery/feature.ts'
import { remoteRelayFeature } from './remote-relay/feature.ts'
import { rolloutResourceFeature } from './rollout-resource/feature.ts'
import { shutdownFeature } from './shutdown/feature.ts'
import { volumesFeature } from './volumes/feature.ts'
import { readVolumeIndex } from './volumes/recovery-preview.ts'

export function startFeatures(context: FeatureContext): Feature[] {
  const webhook = new ClusterWebhook(context)
  const heartbeat = heartbeatFeature(context)
  const backups = backupsFeature(
    context,
    () => readVolumeIndex(context),
    () => ({
      webhook: webhook.setting.value() ?? undefined,
      heartbeat: heartbeat.setting.value() ?? undefined,
    }),
  )
  const shutdown = shutdownFeature(context, backups)
  const volumes = volumesFeature(context, backups)

  return [
    bundlesFeature(context),
    backups,
    diskEncryptionFeature(context),
    factoryResetFeature(context),
    shutdown,
    appsFeature(context, volumes),
    placementFeature(context, shutdown, volumes),
    volumes,
    recoveryFeature(
      context,
      { ...backups, previewVolumes: volumes.previewVolumes },
      { webhook: webhook.setting, heartbeat: heartbeat.setting },
    ),
    longhornFeature(context),
    accessFeature(context),
    rolloutResourceFeature(context),
    alertsFeature(context, webhook, shutdown),
    heartbeat,
    dashboardFeature(context),
    remoteRelayFeature(context),
  ]
}
