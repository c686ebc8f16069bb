/** Runs the job that features/volumes/core/jobs.ts has chosen. */

import type { VolumeSet } from '../core/claim-sets.ts'
import type { Job } from '../core/jobs.ts'
import { isCreatedOnMount } from '../core/placement.ts'
import { awaitsRecovery, isAlive, type LocalVolume, machineNamed } from '../core/record.ts'
import { toErrorReason, VolumeError } from '../errors.ts'
import { NoSpaceError } from '../free-space.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { readOrigin, requireSettled } from '../placement/reconcile.ts'
import { backUpVolumes, makeMissingCopies, reassignBackupServer } from './back-up.ts'
import { type BackupServer, requireAliveMachine } from './backup-server.ts'
import { VolumeOperation } from './execute-request.ts'
import { submitVolumeRequest } from './submit-request.ts'

class NodeNotReady extends VolumeError {
  override readonly name = 'NodeNotReady'
}

/** @param volumes the set that the job covers. The jobs `copy` and `retire` cover a single volume. */
export async function runJob(
  server: BackupServer,
  job: Job,
  volumes: VolumeSet,
  signal: AbortSignal,
): Promise<void> {
  for (const { claim } of volumes) await requireSettled(server, claim)

  const jobContext = { signal, isUrgent: false, report: () => undefined }
  switch (job) {
    case 'back up':
      return await backUpVolumes(server, volumes, jobContext).catch(async (error: unknown) => {
        if (!(error instanceof NoSpaceError) || (await reassignBackupServer(server, volumes)) === null) {
          throw error
        }
      })
    case 'copy':
      return await makeMissingCopies(server, volumes[0], jobContext)
    case 'retire':
      return await retireOldCopies(server, volumes[0], signal)
    case 'recover': {
      const awaiting = volumes.filter((volume) => awaitsRecovery(volume, server.view()))
      return await recover(server, awaiting, signal).catch(async (error: unknown) => {
        for (const volume of signal.aborted ? [] : awaiting) {
          await changeRecord(server, volume, () => ({
            triedAt: server.clock.now(),
            fault: toErrorReason(error),
            restoreFailedIn: error instanceof NodeNotReady ? undefined : server.view().cluster,
          }))
        }
      })
    }
    default:
      await new VolumeOperation(server, volumes, signal).run(job)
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
          {
            path,
            isCreatedOnMount: isCreatedOnMount(volume.object),
            origin: await readOrigin(server, volume, machine),
          },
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
 * Restores a set's volumes during disaster recovery, unless their original machine has joined this cluster with the data
 * intact. If that machine has only some of the data, all of it comes from the backups, which show one moment.
 */
async function recover(
  server: BackupServer,
  awaiting: readonly LocalVolume[],
  signal: AbortSignal,
): Promise<void> {
  const view = server.view()
  const intact: LocalVolume[] = []
  for (const volume of awaiting.filter(({ machine }) => machineNamed(view, machine) !== null)) {
    const { machine, path } = volume
    const state = await server.call(requireAliveMachine(server, machine), 'look', { path }, signal)
    if (state === 'known') intact.push(volume)
  }

  const lost = awaiting.filter((volume) => !intact.includes(volume))
  const claim = (lost.find(({ record }) => record?.backup) ?? (intact.length > 0 ? null : lost[0]))?.claim
  if (claim === undefined) {
    for (const volume of intact) {
      await changeRecord(server, volume, () => ({
        cluster: view.cluster,
        since: view.now,
        copies: [],
        copiedAt: {},
        triedAt: null,
        fault: null,
      }))
    }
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
