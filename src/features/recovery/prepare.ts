/** Downloads the backup for a disaster recovery, and previews what restoring it would change. */

import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { joinNames } from '../../core/base/join-names.ts'
import { formatAuthorizedKeys, isKubernetes } from '../../core/base/settings.ts'
import { parseToken, type Token } from '../../core/base/token.ts'
import { removedKeys } from '../../core/plan/access.ts'
import { withoutKeys } from '../../core/plan/revoked-keys.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import { locateAddress, resolveMacAddress } from '../../host/net/shared-address/network-interface.ts'
import { BackupError } from '../backups/backup-errors.ts'
import { toBackupDocument } from '../backups/backup-routes.ts'
import type { Backups } from '../backups/backups.ts'
import { type ClusterSetup, differingSettings } from '../backups/core/setup.ts'
import { unreadableText } from '../backups/core/unreadable.ts'
import type { ListedBackup } from '../backups/list-backups.ts'
import { buildClusterSetup } from '../backups/saved-settings.ts'
import type { BackupOptions, RecoverableBackup } from '../backups/types.ts'
import type { VolumePreviewer } from '../volumes/recovery-preview.ts'
import type { RecoveryPreview, RecoveryRequest } from './api.ts'
import {
  type MergeInputs,
  mergeSettings,
  type UnrestoredItem,
  withLaterProtections,
} from './core/merge-settings.ts'
import { hasRestored, newestOfLostCluster } from './lost-cluster.ts'
import type { NotRecovered } from './not-recovered.ts'
import { type NewCluster, restoreOtherSettings } from './other-settings.ts'

export type RecoveryBackups = Pick<Backups, 'list' | 'openWithImages' | 'isDueAfterRestore'> &
  Pick<BackupOptions, 'bucket'>

export const DRILL_CALL = peerCall({ about: 'drill', request: z.object({}), item: z.boolean() })

const NO_SETUP: UnrestoredItem = {
  what: 'the settings, the shared address, operator keys and uploaded images',
  why: 'this backup does not record them; use `muster config set`, `muster operator add` and `muster app apply --image`',
}

const UNKNOWN_LATER_ACCESS =
  'the newer backup cannot be read, so muster cannot tell which keys were removed since; check `muster operator list`'

export async function prepareRecovery(
  context: FeatureContext,
  backups: RecoveryBackups & VolumePreviewer & Pick<NewCluster, 'webhook' | 'heartbeat'>,
  notRecovered: NotRecovered,
  request: RecoveryRequest,
  signal: AbortSignal,
): Promise<{ preview: RecoveryPreview | null; missing: UnrestoredItem[] }> {
  const { self, cluster } = context.status()
  requireServer(self.role)

  const listing = await backups.list()
  const isRepeated = hasRestored(context, listing.backups)
  if (request.from === null && isRepeated) return { preview: null, missing: notRecovered.read() }

  await requireUniformDrill(context)
  const token = request.token === null ? null : parseToken(request.token)
  const opened = await backups.openWithImages(
    request.from ?? newestOfLostCluster(context, listing, token).id.slice(0, 12),
    token,
  )

  const { about, setup: savedSetup, lostImages } = opened
  const current = buildClusterSetup(context)
  const newerBackup = listing.backups.find(
    (other) => other.about.cluster === about.cluster && other.about.at > about.at,
  )
  const { wanted: merged, missing } =
    savedSetup === null
      ? { wanted: current.settings, missing: [NO_SETUP] }
      : mergeSettings({
          savedSetup,
          current,
          unset: context.config.omittedKeys,
          isInPlace: about.cluster === cluster.id,
          mayBeOutdated: isRepeated || newerBackup !== undefined,
          obstacles: await obstaclesTo(context, savedSetup, opened, request),
        })

  missing.push(...lostImages.map(describeLostImage))

  const plan: NewCluster['plan'] = context.driver.plan() ?? {}
  // The cluster that made the backup knows its own later decisions, and may have lifted a revocation since.
  const isInPlace = about.cluster === cluster.id
  const later = isInPlace || newerBackup === undefined ? null : await openLater(backups, newerBackup, token)
  const revokedKeys = isInPlace ? [] : ((later ?? opened).otherSettings.revokedKeys ?? [])
  const desired = withoutKeys(
    later?.setup ? withLaterProtections(merged, savedSetup?.settings, later.setup) : merged,
    [...revokedKeys, ...(plan.revokedKeys ?? [])],
  )
  const isLaterUnknown = !isInPlace && newerBackup !== undefined && !later?.setup

  // The change of the settings comes first, and revokes the keys that it removes.
  const revokedBefore = [...(plan.revokedKeys ?? []), ...removedKeys(current.settings, desired)]
  const savedOther = { ...opened.otherSettings, revokedKeys }
  const otherSettings = restoreOtherSettings(savedOther, {
    plan: { ...plan, revokedKeys: revokedBefore },
    webhook: backups.webhook,
    heartbeat: backups.heartbeat,
    hasBucket: backups.bucket() !== null,
    isDrill: context.config.backups.isDrill,
    keepsSettings: request.keepsSettings,
  })
  missing.push(...otherSettings.unrestoredItems)
  notRecovered.previews.set(opened.id, missing)

  const volumes =
    opened.volumes && about.cluster !== cluster.id
      ? await backups.previewVolumes(opened.volumes, signal).catch(errorText)
      : undefined
  const lacksVolumeIndex =
    opened.volumes === undefined && about.cluster !== cluster.id && isKubernetes(desired.distribution)

  const preview = {
    backup: toBackupDocument({ ...opened, places: [] }),
    takeover: opened.takeover,
    current: current.settings,
    wanted: desired,
    commands: otherSettings.commands,
    archives:
      savedSetup?.archives.filter(({ sha256 }) => !lostImages.some((lost) => lost.sha256 === sha256)) ?? [],
    volumes: typeof volumes === 'string' ? undefined : volumes,
    warnings: [
      ...volumeWarnings(volumes, lacksVolumeIndex),
      ...(newerBackup ? [`a newer backup of the same cluster exists: ${newerBackup.about.name}`] : []),
      ...(isLaterUnknown ? [UNKNOWN_LATER_ACCESS] : []),
      ...(request.from === null ? listing.unreadable.map(unreadableText) : []),
      ...extraKeyWarnings(desired, savedSetup),
    ],
  }
  return { preview, missing }
}

/** Returns null if the backup is unusable, which is a common reason to restore an older one. */
async function openLater(
  backups: RecoveryBackups,
  { id }: ListedBackup,
  token: Token | null,
): Promise<RecoverableBackup | null> {
  return await backups.openWithImages(id.slice(0, 12), token).catch(() => null)
}

function requireServer(role: string): void {
  if (role === 'server') return
  throw new BackupError(
    'cannot recover the cluster from here, because this machine is not a server',
    'run the command on a server that `muster status` shows as ready',
  )
}

const describeLostImage = ({
  name,
  why: reason,
}: RecoverableBackup['lostImages'][number]): UnrestoredItem => ({
  what: `the image ${name}`,
  why: `${reason}; upload it with \`muster app apply FILE --image ARCHIVE\``,
})

/**
 * Explains why the preview cannot show the backups of the volumes.
 * @param volumes the preview of the volumes, or the error that prevented it
 */
function volumeWarnings(volumes: RecoveryPreview['volumes'] | string, lacksVolumeIndex: boolean): string[] {
  const warnings: string[] = []
  if (typeof volumes === 'string') warnings.push(`the backups of the volumes could not be listed: ${volumes}`)
  if (lacksVolumeIndex) {
    warnings.push(
      'the backup does not list its volumes: it is from muster 0.4.0 or older, was imported, or was saved while Kubernetes did not answer',
    )
  }
  return warnings
}

/** Warns about the keys that the cluster will have after the recovery, but that are not in the backup. */
function extraKeyWarnings(desired: ClusterSetup['settings'], savedSetup: ClusterSetup | null): string[] {
  return formatAuthorizedKeys(desired)
    .filter((key) => savedSetup === null || !formatAuthorizedKeys(savedSetup.settings).includes(key))
    .map((key) => `the key ${key} stays authorized, although the backup does not list it`)
}

/**
 * Throws unless all machines agree on `backups.drill`, which makes off-site backups read-only in a cluster that tests
 * disaster recovery. One machine without that setting would write to the production cluster's backups.
 */
async function requireUniformDrill({ members, ask, config }: FeatureContext): Promise<void> {
  const allMembers = members()
  const answers = await Promise.all(allMembers.map(({ id }) => itemFrom(ask, id, DRILL_CALL, {})))
  const differing = allMembers
    .filter((_, i) => (answers[i] ?? false) !== config.backups.isDrill)
    .map(({ name }) => name)
  if (differing.length > 0) {
    throw new BackupError(
      `${joinNames(differing)} did not report the same value of \`backups.drill\` as this machine`,
      'to rehearse disaster recovery, set `backups.drill` on all machines of the test cluster, and give them a different network token than the live cluster',
    )
  }
}

async function obstaclesTo(
  context: FeatureContext,
  { settings }: ClusterSetup,
  { lostImages }: RecoverableBackup,
  { keepsSettings }: RecoveryRequest,
): Promise<MergeInputs['obstacles']> {
  const differing = differingSettings(settings, context.settings())
  if (keepsSettings) return Object.fromEntries(differing.map((name) => [name, '--keep-settings was given']))

  const { address, k3s, maxNodes } = settings
  const isImageMissing = k3s?.images.some(({ sha256 }) => lostImages.some((lost) => lost.sha256 === sha256))
  return {
    address:
      address !== undefined && differing.includes('address') ? await addressObstacle(context, address) : null,
    maxNodes:
      maxNodes < context.members().length
        ? 'this cluster already has more machines than the backup’s limit allows'
        : null,
    'k3s.images': isImageMissing ? 'one of the image archives could not be restored' : null,
  }
}

async function addressObstacle({ config }: FeatureContext, address: string): Promise<string | null> {
  if (config.backups.isDrill) return 'a drill leaves the address to the live cluster'
  const fix = 'choose a free address with `muster config set address IP`'

  const location = await locateAddress(address)
  if (location.kind === 'none') return `it is not in this server’s network; ${fix}`
  if (location.kind === 'local') return `it is this server’s own address; ${fix}`
  const mac = await resolveMacAddress(address, location.nic)
  return mac && `another machine (${mac}) uses it, so the earlier cluster may still be running; ${fix}`
}
