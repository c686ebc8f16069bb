/** Keeps a machine in the cluster while a volume move or restore needs its disk (rule 20 of docs/protocol.md). */
import * as z from 'zod'
import { isKubernetes } from '../../core/base/settings.ts'
import type { Disruption, Veto } from '../../core/membership/vetoes.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import { itemsFromAnyServer } from '../../host/net/rpc/collect.ts'
import { jobsNeedingDisk } from './core/jobs.ts'
import { reasonSchema } from './core/record.ts'
import { forwardError } from './errors.ts'
import { readInventory } from './kubernetes/inventory.ts'
import type { Volumes } from './volumes.ts'

const NEEDS_DISK = peerCall({
  about: 'volume-needs-disk',
  request: z.object({ node: z.string().max(128) }),
  item: reasonSchema,
})

export const departureHandler = (volumes: Volumes): PeerCallHandler =>
  handleCall(NEEDS_DISK, ({ node }) =>
    volumes
      .withServer(async ({ api, view }) => jobsNeedingDisk(node, (await readInventory(api)).volumes, view()))
      .catch(forwardError),
  )

export async function departureVeto(
  context: FeatureContext,
  volumes: Volumes,
  { kind, node }: Disruption,
  signal: AbortSignal,
): Promise<Veto | null> {
  // A reboot only interrupts a job, which the servers then finish or undo.
  if (kind === 'reboot' || !isKubernetes(context.settings().distribution)) return null
  const jobs = await itemsFromAnyServer(context, NEEDS_DISK, { node }, signal)
  if (jobs !== null) return jobs[0] ?? null
  // No job can begin while Kubernetes is down, and removing a machine may be what repairs it. So only a job that this
  // server has already seen prevents the removal.
  const seen = volumes.lastSeen
  const [job] = seen === null ? [] : jobsNeedingDisk(node, seen.volumes, seen.view)
  if (job === undefined) return null
  return {
    ...job,
    isUnknown: true,
    message: `Kubernetes does not respond; its last known state is that ${job.message}`,
  }
}
