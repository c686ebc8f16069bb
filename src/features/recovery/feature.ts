/** Restores a destroyed cluster from its backups, and notifies the user if a new cluster finds such backups. */

import { isAbsolute } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { LOCAL_FILE_DENIED } from '../../host/api/remote-access.ts'
import { bindRoutes } from '../../host/api/routing.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall } from '../../host/net/rpc/call.ts'
import { explainBackupError } from '../backups/backups.ts'
import type { VolumePreviewer } from '../volumes/recovery-preview.ts'
import { RECOVERY_ROUTES } from './api.ts'
import { earlierClusterProblems, mayBeReplacement } from './lost-cluster.ts'
import { NotRecovered } from './not-recovered.ts'
import type { NewCluster } from './other-settings.ts'
import { DRILL_CALL, prepareRecovery, type RecoveryBackups } from './prepare.ts'
import { recoveryProgress } from './progress.ts'

const POLL_INTERVAL_MS = 10_000
const RETRY_DELAY_MS = 60_000
const LIST_INTERVAL_MS = 10 * 60_000

const DRILL_PROBLEM: HostProblem = {
  code: 'backup.drill',
  message:
    'this machine is part of a disaster recovery drill: it sends no alerts, and writes no backups to the backup folder or S3 bucket',
  hint: 'if this is a production cluster, remove `backups.drill` from the configuration and restart muster',
}

export function recoveryFeature(
  context: FeatureContext,
  backups: RecoveryBackups & VolumePreviewer,
  alerts: Pick<NewCluster, 'webhook' | 'heartbeat'>,
): Feature {
  const { isDrill, folder } = context.config.backups
  const notRecovered = new NotRecovered(context.config.stateDirectory)
  let earlierClusterNotes: HostProblem[] = []
  /** The bucket at the time of the last listing. A new bucket is listed at once. */
  let lastListing = { bucket: backups.bucket(), againAt: Number.NEGATIVE_INFINITY }

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      const bucket = backups.bucket()
      const now = context.clock.monotonic()
      if (bucket !== lastListing.bucket) earlierClusterNotes = []
      else if (now < lastListing.againAt) return POLL_INTERVAL_MS
      if ((folder === null && bucket === null) || !mayBeReplacement(context)) return POLL_INTERVAL_MS

      lastListing = { bucket, againAt: now + RETRY_DELAY_MS }
      const listing = await backups.list()
      earlierClusterNotes = earlierClusterProblems(context, listing.backups)
      if (listing.silent.length === 0) lastListing = { bucket, againAt: now + LIST_INTERVAL_MS }
      return POLL_INTERVAL_MS
    },
    onError(error) {
      context.log('debug', 'backup.not-listed', { message: errorText(error) })
      return POLL_INTERVAL_MS
    },
  })

  return {
    stop: () => void loop.stop(),
    problems: () => [
      ...(isDrill ? [DRILL_PROBLEM] : []),
      ...earlierClusterNotes.filter(() => mayBeReplacement(context)),
    ],
    peerCalls: [handleCall(DRILL_CALL, () => [isDrill])],
    async aroundCommand(command, _, send) {
      const answer = await send(command)
      if (answer.ok && command.verb === 'restore') await notRecovered.recordRestore(command.backup)
      return answer
    },
    routes: bindRoutes(RECOVERY_ROUTES, {
      async prepareRecovery(request, signal, isLocal) {
        if (!isLocal && isAbsolute(request.from ?? '')) return toRefusal(LOCAL_FILE_DENIED)
        try {
          return {
            ok: true as const,
            ...(await prepareRecovery(context, { ...backups, ...alerts }, notRecovered, request, signal)),
          }
        } catch (error) {
          const refusal = explainBackupError(error)
          if (refusal === null) throw error
          return toRefusal(refusal)
        }
      },
      recoveryProgress: ({ run }) => recoveryProgress(context, backups, run),
    }),
  }
}

const toRefusal = ({ message, hint }: Pick<HostProblem, 'message' | 'hint'>) => ({
  ok: false as const,
  message,
  hint,
})
