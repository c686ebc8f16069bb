/** Runs the job that features/volumes/core/jobs.ts has chosen. */

import type { Job } from '../core/jobs.ts'
import { isCreatedOnMount } from '../core/placement.ts'
import { isAlive, type LocalVolume, machineNamed } from '../core/record.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { NoSpaceError } from '../free-space.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { requireSettled } from '../placement/reconcile.ts'
import { backUpVolume, makeMissingCopies, reassignBackupServer } from './back-up.ts'
import { type BackupServer, requireAliveMachine } from './backup-server.ts'
import { VolumeOperation } from './execute-request.ts'
import { submitVolumeRequest } from './submit-request.ts'

class NodeNotReady extends VolumeError {
  override readonly name = 'NodeNotReady'
}

export async function runJob(
  server: BackupServer,
  job: Job,
  volume: LocalVolume,
  signal: AbortSignal,
): Promise<void> {
  await requireSettled(server, volume.claim)

  const { policy, record } = volume
  const jobContext = { signal, isUrgent: false, report: () => undefined }
  switch (job) {
    case 'back up':
      if (policy.method === null) return
      return await backUpVolume(server, volume, policy.method, jobContext).catch(async (error: unknown) => {
        if (!(error instanceof NoSpaceError) || (await reassignBackupServer(server, volume)) === null) {
          throw error
        }
      })
    case 'copy':
      return await makeMissingCopies(server, volume, jobContext)
    case 'retire':
      return await retireOldCopies(server, volume, signal)
    case 'recover':
      return await recover(server, volume, signal).catch(async (error: unknown) => {
        if (!signal.aborted) {
          await changeRecord(server, volume, () => ({
            triedAt: server.clock.now(),
            fault: toErrorReason(error),
            restoreFailedIn: error instanceof NodeNotReady ? undefined : server.view().cluster,
          }))
        }
      })
    default:
      if (record?.order) await new VolumeOperation(server, volume, record.order, signal).run(job)
  }
}

/** Renames a volume's stale directories on its former machines, so that no app uses them after a datastore restore. */
async function retireOldCopies(
  server: BackupServer,
  volume: LocalVolume,
  signal: AbortSignal,
): Promise<void> {
  const { claim, path, record } = volume
  const { volumes } = await readInventory(server.api)

  for (const machine of record?.left.filter((name) => isAlive(server.view(), name)) ?? []) {
    const isInUse = volumes.some(
      (other) => other.path === path && [other.machine, other.record?.order?.to].includes(machine),
    )
    const setAsidePath = isInUse
      ? null
      : await server.call(
          requireAliveMachine(server, machine),
          'retire',
          { path, isCreatedOnMount: isCreatedOnMount(volume.object) },
          signal,
        )
    if (setAsidePath !== null) {
      server.log('info', 'volume.moved-aside', { claim, machine, aside: setAsidePath })
    }
    await changeRecord(server, volume, ({ left: formerMachines }) => ({
      left: formerMachines.filter((name) => name !== machine),
    }))
  }
}

/**
 * Restores a volume during disaster recovery, unless its original machine has joined this cluster with the data intact.
 */
async function recover(server: BackupServer, volume: LocalVolume, signal: AbortSignal): Promise<void> {
  const { claim, machine, path } = volume
  const view = server.view()
  if (
    machineNamed(view, machine) !== null &&
    (await server.call(requireAliveMachine(server, machine), 'look', { path }, signal)) === 'known'
  ) {
    await changeRecord(server, volume, () => ({
      cluster: view.cluster,
      since: view.now,
      copies: [],
      copiedAt: {},
      triedAt: null,
      fault: null,
    }))
    return
  }

  // Wait until all Nodes are Ready. Otherwise all volumes would be restored onto the first Node that becomes Ready.
  const ready = new Set((await server.api.nodes()).flatMap(({ name, ready }) => (ready ? name : [])))
  const unreadyMachine = view.machines.find(({ name, alive }) => alive && !ready.has(name))
  if (unreadyMachine !== undefined) {
    throw new NodeNotReady(
      `the automatic restore is waiting for the node ${unreadyMachine.name} to become Ready`,
      `to restore the volume now, run \`muster volume restore ${claim}\``,
    )
  }

  await submitVolumeRequest(
    server,
    { kind: 'restore', claim, to: null, at: null, live: false, dryRun: false },
    signal,
    true, // isAutomatic
  )
}
