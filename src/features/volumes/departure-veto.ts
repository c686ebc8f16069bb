/**
 * Keeps a machine in the cluster while a volume move or restore, or the last backup of a deleted claim, needs its disk
 * (rules 20 and 25 of docs/protocol.md).
 */
import * as z from 'zod'
import { isKubernetes } from '../../core/base/settings.ts'
import type { Disruption, Veto } from '../../core/membership/vetoes.ts'
import { datastoreExists } from '../../core/plan/plan.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import { backupsNeedingDisk } from './core/deleted-volumes.ts'
import { jobsNeedingDisk } from './core/jobs.ts'
import { type ClusterView, type Reason, reasonSchema } from './core/record.ts'
import { forwardError } from './errors.ts'
import { type Inventory, readInventory } from './kubernetes/inventory.ts'
import type { Volumes } from './volumes.ts'

const NEEDS_DISK_CALL = peerCall({
  about: 'volume-needs-disk',
  request: z.object({ node: z.string().max(128) }),
  item: reasonSchema,
})

function reasonsToStay(
  node: string,
  { volumes, deleted }: Omit<Inventory, 'skippedVolumes'>,
  view: ClusterView,
): Reason[] {
  const backupReason = backupsNeedingDisk(node, deleted, view)
  return [...jobsNeedingDisk(node, volumes, view), ...(backupReason === null ? [] : [backupReason])]
}

export const departureHandler = (volumes: Volumes): PeerCallHandler =>
  handleCall(NEEDS_DISK_CALL, ({ node }) =>
    volumes
      .withServer(async ({ api, view }) => reasonsToStay(node, await readInventory(api), view()))
      .catch(forwardError),
  )

export async function departureVeto(
  context: FeatureContext,
  volumes: Pick<Volumes, 'lastSeen' | 'hadNoVolumes'>,
  { kind, node }: Disruption,
  signal: AbortSignal,
): Promise<Veto | null> {
  // A reboot only interrupts a job, which the servers then finish or undo.
  if (kind === 'reboot' || !isKubernetes(context.settings().distribution)) return null

  const reasons = await itemsFromAnyServer(context, NEEDS_DISK_CALL, { node }, signal)
  if (reasons !== null) return reasons[0] ?? null

  const lastSeen = volumes.lastSeen
  const [lastKnownReason] = lastSeen === null ? [] : reasonsToStay(node, lastSeen, lastSeen.view)
  if (lastKnownReason !== undefined) {
    return {
      ...lastKnownReason,
      isUnknown: true,
      message: `Kubernetes does not respond; its last known state is that ${lastKnownReason.message}`,
    }
  }

  // `muster reset` deletes nothing, and is the way out of a cluster whose Kubernetes cannot be repaired.
  if (kind === 'reset' || volumes.hadNoVolumes) return null
  const plan = context.driver.plan()
  if (plan === null || !datastoreExists(plan)) return null
  return {
    isUnknown: true,
    message:
      'Kubernetes does not respond, so muster cannot tell whether a volume or its last backup needs this machine',
    hint: 'try again when `muster status` shows a ready server',
  }
}
