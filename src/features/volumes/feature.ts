/** Backs up local volumes with restic, restores them, and moves them between machines. */

import { sealedIdOf } from '../../core/plan/sealed-settings.ts'
import type { StandbyStatus } from '../../core/status/apps/standbys.ts'
import type { VolumeAge } from '../../core/status/apps/volumes.ts'
import { bindRoutes, jsonLines } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall } from '../../host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import type { FeatureGauge } from '../../host/observe/metrics/state-metrics.ts'
import { isShuttingDown } from '../../host/os/guarded-commands/watch.ts'
import { CLAIM_ROUTES, VOLUME_ROUTES } from './api.ts'
import type { DatastoreBackups } from './backup-server/app-backups.ts'
import { reserveVolume } from './backup-server/reserve-volume.ts'
import { withStandbys } from './core/listing.ts'
import { departingVolumes, membersAfterDeparture } from './departing-volumes.ts'
import { toErrorReason } from './errors.ts'
import { CLAIMS_CALL, FinalBackups } from './final-backups.ts'
import { getFile, serveRepositoryHandler } from './get-file.ts'
import { deletedClaims, discardCopy, leftoverHandlers, listQuarantinedCopies } from './leftovers.ts'
import { previewVolumes, type VolumePreviewer } from './recovery-preview.ts'
import { SkippedClaims } from './skipped-claims.ts'
import { removeFences } from './standby/fence.ts'
import { Volumes, type VolumesOptions } from './volumes.ts'

/** Connects the volume components to the daemon's API routes, peer RPCs, departures and metrics. */
export function volumesFeature(
  context: FeatureContext,
  backups: Omit<DatastoreBackups, 'settings'> & Pick<VolumesOptions, 'bucket'>,
): Feature & VolumePreviewer & Pick<FinalBackups, 'holdClaimsOf'> {
  const volumes = new Volumes({
    ...context,
    stateDirectory: context.config.stateDirectory,
    settings: context.config.backups,
    bucket: backups.bucket,
    datastore: { ...backups, settings: () => savedSettings(context) },
    members: () => membersAfterDeparture(context.members(), context.driver.plan()?.act ?? null),
    nodeRules: () => context.settings().k3s?.rules ?? [],
    departedMembers: () => context.driver.plan()?.departed ?? [],
    backupIntervalMs: () => context.settings().volumeBackupsMs ?? null,
    failoverAfterMs: () => context.settings().failoverAfterMs ?? 0,
  })
  const { ask } = context
  const finalBackups = new FinalBackups(context, volumes)
  const skippedClaims = new SkippedClaims(context, volumes)
  const standbys = async (): Promise<StandbyStatus[]> =>
    skippedClaims.withUnprotected(await volumes.standbys())

  const claimRoutes = bindRoutes(CLAIM_ROUTES, {
    async claims() {
      const claims = await itemsFromAnyServer(context, CLAIMS_CALL, {})
      return claims === null
        ? { ok: false as const, message: 'no server can list the claims', hint: 'see `muster status`' }
        : { ok: true as const, claims }
    },
    reserveVolume: (request, signal) =>
      volumeAnswer(
        volumes.withServer(async (server) => ({ state: await reserveVolume(server, request, signal) })),
      ),
    holdClaims: ({ claims, isHeld }) => volumeAnswer(finalBackups.hold(claims, isHeld).then(() => ({}))),
  })

  return {
    beforeStop: () => volumes.failover.machine.prepareStop(isShuttingDown),
    stop() {
      volumes.stop()
      finalBackups.stop()
      skippedClaims.stop()
    },
    previewVolumes: (index, signal) => volumes.withServer((server) => previewVolumes(server, index, signal)),
    ...departingVolumes(context, volumes),
    beforeReset: () => removeFences(context.config.stateDirectory),
    beforePodsRestart: () => volumes.placements.withdrawOutdatedCopies(),
    restoreCorrection: volumes.placements.restoreCorrection,
    beforeDrain: () => volumes.failover.handOver(),
    holdClaimsOf: (deleted) => finalBackups.holdClaimsOf(deleted),
    problems: () => [
      ...volumes.problems(),
      ...volumes.failover.problems(),
      ...skippedClaims.problems(),
      ...finalBackups.problems,
      ...volumes.machine.quarantined.problems(),
    ],
    routes: bindRoutes(VOLUME_ROUTES, {
      localVolumes: ({ brief }) =>
        volumeAnswer(
          volumes.list(brief === '1').then(async (listing) => {
            await skippedClaims.refresh()
            return withStandbys(listing, await standbys())
          }),
        ),
      volumeBackups: ({ claim }, signal) => volumeAnswer(volumes.backups(claim, signal)),
      volumeFile: (request, signal) => jsonLines(getFile(volumes, ask, request, signal)),
      deletedClaims: () => volumeAnswer(volumes.withServer((server) => deletedClaims(server, ask))),
      setAsideCopies: ({ brief }) =>
        volumeAnswer(volumes.withServer((server) => listQuarantinedCopies(server, brief === '1'))),
      discardCopy: (copy, signal) =>
        volumeAnswer(volumes.withServer((server) => discardCopy(server, ask, copy, signal))),
      runVolume: ({ claim }) => volumeAnswer(volumes.failover.force(claim).then(() => ({}))),
      orderVolume: (request, signal) => volumeAnswer(volumes.submitRequest(request, signal)),
    }).concat(claimRoutes),
    peerCalls: [
      handleCall(CLAIMS_CALL, () => finalBackups.claims()),
      ...volumes.peerCalls,
      serveRepositoryHandler(volumes),
      ...leftoverHandlers(volumes),
    ],
    metrics: () => [...listGauges(volumes.ages())],
    volumeAges: () => volumes.loadAges(),
    standbys,
    historyEntries: () => volumes.failover.log.historyEntries(),
  }
}

/** Returns the parts of the plan that a datastore backup contains, so that a change to them triggers a backup. */
function savedSettings({ settings, driver }: FeatureContext): object {
  const plan = driver.plan()
  const webhook = plan && sealedIdOf(plan, 'webhook')
  return [settings(), plan?.archives, ...(plan?.labels ?? []), ...(webhook === null ? [] : [webhook])]
}

function* listGauges(volumes: readonly VolumeAge[]): Generator<FeatureGauge> {
  const overdue = volumes.filter(({ isLate }) => isLate)
  if (volumes.length > 0) yield ['muster_volumes_late', 'Volumes whose backup is overdue', overdue.length]

  const notOffSite = volumes.filter(({ offSiteAt }) => offSiteAt === null)
  if (volumes.length > 0) {
    yield [
      'muster_volumes_not_off_site',
      'Volumes without an off-site backup that includes their app',
      notOffSite.length,
    ]
  }

  const oldestBackupSeconds = Math.min(...volumes.flatMap(({ at }) => at ?? [])) / 1_000
  if (Number.isFinite(oldestBackupSeconds)) {
    yield [
      'muster_volume_backup_timestamp_seconds',
      'Last backup time of the least recently backed-up volume',
      oldestBackupSeconds,
    ]
  }
}

/** Turns any error into an API response, so that operators see what Kubernetes, restic or a peer reported. */
const volumeAnswer = <Fields extends object>(operation: Promise<Fields>) =>
  operation.then(
    (fields) => ({ ok: true as const, ...fields }),
    (error: unknown) => ({ ok: false as const, ...toErrorReason(error) }),
  )
