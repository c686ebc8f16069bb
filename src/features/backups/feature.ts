/** Backs up the datastore to the servers and to external destinations, and restores it. */

import { join } from 'node:path'
import { digest, nodeId } from '../../core/base/ids.ts'
import { manifestsOf } from '../../core/kubernetes/settings.ts'
import { NO_BACKUP_REASON } from '../../core/os/repeated-upgrade.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { datastoreError } from '../../host/distribution/datastore-problems.ts'
import { remindOnRevoke } from '../sealed-settings/revocation.ts'
import { serveSetting } from '../sealed-settings/serve.ts'
import { backupRoutes } from './backup-routes.ts'
import { type Backups, startBackups } from './backups.ts'
import { ClusterBucket } from './cluster-bucket.ts'
import { lastRestore } from './core/last-restore.ts'
import { backupBeforeCommand, backupBeforeImage, backupBeforeSettings } from './core/rollout-backup.ts'
import { departingBackups } from './departing-backups.ts'
import { explainFailure, sendWithBackup } from './guard-commands.ts'
import { prepareRestore } from './prepare-restore.ts'
import { buildClusterSetup, type OtherSettings, type VolumeIndex } from './saved-settings.ts'
import { requireTrialBackup, serveTrialBackup } from './trial-backup.ts'
import type { BackupCluster, BackupOptions } from './types.ts'

const BACKUP_BEFORE = {
  image: backupBeforeImage,
  settings: backupBeforeSettings,
  command: backupBeforeCommand,
}
/** It comes first in the hint, because the plan stores only the beginning of a long error. */
const REPAIR_HINT = 'a command without --drain needs no backup, so you can use one for the repair'

export function backupsFeature(
  context: FeatureContext,
  volumeIndex: () => Promise<VolumeIndex | undefined>,
  alerts: () => Pick<OtherSettings, 'webhook' | 'heartbeat'>,
): Feature & Omit<Backups, 'join'> & Pick<BackupOptions, 'bucket'> {
  const { config, driver } = context
  const bucket = new ClusterBucket(context)
  const bucketSetting = serveSetting(context, bucket)
  const withReminder = remindOnRevoke(bucket.revocationReminder)

  const backups = startBackups({
    ...context,
    volumeIndex,
    bucket: bucket.target,
    otherSettings: () => ({
      labels: driver.plan()?.labels,
      bucketUrl: bucket.setting.value()?.url,
      revokedKeys: driver.plan()?.revokedKeys,
      ...alerts(),
    }),
    directory: join(config.stateDirectory, 'backups'),
    settings: config.backups,
    distribution: context.datastore,
    bytesPerSecond: config.contentRate,
    tokens: () => [context.token.newest(), config.token],
    cluster: () => driver.plan() && buildBackupCluster(context),
  })

  const tryOnServers = (): Promise<void> =>
    requireTrialBackup(
      context.ask,
      context.members().filter(({ id, role, alive }) => role === 'server' && alive && id !== context.self),
    )

  return {
    ...backups,
    ...departingBackups(context, backups),
    join: ({ streams }) => backups.join(streams),
    bucket: bucket.target,
    routes: [...backupRoutes(backups), ...bucketSetting.routes],
    peerCalls: [
      ...bucketSetting.peerCalls,
      serveTrialBackup(backups.beforeRotation, (text) => context.withoutSecrets(text)),
    ],
    problems: () => [...backups.problems(), ...bucket.problems()],
    secrets: () => bucket.secrets(),
    async beforeRollout(kind) {
      const plan = driver.plan()
      const backup = plan && BACKUP_BEFORE[kind](plan, context.self)
      if (backup === null) return

      await backups.beforeChange(backup).catch((error: unknown) => {
        const { message, hint } = explainFailure(error)
        const fix = kind === 'command' ? `${REPAIR_HINT}; ${hint}` : hint
        throw datastoreError('backup.before-change', `${NO_BACKUP_REASON}: ${message}`, fix)
      })
    },
    newestBackup: backups.newest,
    async aroundCommand(command, { operator }, send) {
      const self = context.members().find(({ id }) => id === context.self)
      const manifests = manifestsOf(context.settings().k3s)
      const prepared = await prepareRestore(
        command,
        { self, manifests, isSigned: operator !== null },
        backups,
      )
      if ('ok' in prepared) return prepared

      if (prepared.verb === 'restore' && self !== undefined) {
        await backups.beforeRestore(prepared.backup, driver.status().cluster.planIndex ?? 0)
      }
      return await withReminder(prepared, (next) =>
        sendWithBackup(next, { plan: driver.plan(), self: context.self }, { ...backups, tryOnServers }, send),
      )
    },
  }
}

const hasDatastore = (kind: string): kind is BackupCluster['kind'] => ['etcd', 'k3s', 'k0s'].includes(kind)

function buildBackupCluster(context: FeatureContext): BackupCluster | null {
  const { driver, members, settings } = context
  const plan = driver.plan()
  const { self, cluster, distribution, act: lock } = driver.status()
  const kubernetes = settings().k3s ?? null
  const { kind } = distribution
  if (cluster.id === null || self.role === 'pending' || !hasDatastore(kind)) return null

  return {
    id: digest(cluster.id),
    network: cluster.network,
    kind,
    self: { id: nodeId(self.id), name: self.name },
    isReady: self.stage === 'ready',
    isRestoring: lock?.kind === 'reset',
    setup: buildClusterSetup(context),
    lastRestore: plan && lastRestore(plan),
    isTokenRotated: (plan?.agentGeneration ?? 0) > 0,
    hasManagedDatastore: kubernetes?.external !== true,
    isBootstrapMember: driver.generationRoot()?.first.plan.members.some(({ id }) => id === self.id) === true,
    servers: members().filter(({ role }) => role === 'server'),
  }
}
