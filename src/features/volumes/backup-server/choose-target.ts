/** Chooses the machine to which a set of volumes is restored or moved. */

import type { VolumeSet } from '../core/claim-sets.ts'
import { selectDefaultTarget } from '../core/jobs.ts'
import type { VolumeRequest } from '../core/listing.ts'
import { awaitsRecovery, isAlive, machineNamed } from '../core/record.ts'
import { findTargetObstacle, judgeTargets, type TargetFacts, type Transfer } from '../core/targets.ts'
import { VolumeError } from '../errors.ts'
import { readPodsAndNodes } from '../kubernetes/failover-groups.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { readPairings } from '../kubernetes/pairings.ts'
import type { BackupServer } from './backup-server.ts'
import { withMachinePaths } from './observe-targets.ts'

const CALL_TIMEOUT_MS = 15_000

/** A restore stays on the volumes' machine unless that is unreachable. @throws VolumeError if no machine qualifies */
export async function chooseTarget(
  server: BackupServer,
  { kind, to, sizes }: Pick<VolumeRequest, 'kind' | 'to'> & Pick<Transfer, 'sizes'>,
  volumes: VolumeSet,
  signal: AbortSignal,
): Promise<string> {
  const [first] = volumes
  const view = server.view()
  const hasAll = (name: string): boolean => volumes.every(({ machine }) => machine === name)
  if (to !== null && machineNamed(view, to) === null) {
    throw new VolumeError(`no machine is called ${to}`, 'see `muster node list`')
  }
  if (kind === 'move' && to !== null && hasAll(to)) {
    throw new VolumeError(`the volume of ${first.claim} is already on ${to}`, 'see `muster volume list`')
  }

  const facts = await observe(server, volumes)
  signal.throwIfAborted()
  const transfer = { volumes, isStandby: false, sizes }
  const home = kind === 'restore' ? volumes.find(({ machine }) => isAlive(view, machine))?.machine : undefined
  const target = to ?? home
  if (target !== undefined) {
    const obstacle = findTargetObstacle(transfer, target, facts)
    if (obstacle === null) return target
    // After a disaster, a machine of the same name has no data of the volume, so any other machine is as good.
    if (to !== null || !awaitsRecovery(first, view)) throw new VolumeError(obstacle.message, obstacle.hint)
  }

  const { usable, obstacle } = judgeTargets(volumes, () => transfer, facts)
  if (obstacle !== null) throw new VolumeError(obstacle.message, obstacle.hint)
  return selectDefaultTarget(first, facts.volumes, usable) ?? first.machine
}

async function observe(server: BackupServer, volumes: VolumeSet): Promise<TargetFacts> {
  const { api } = server
  const [inventory, { pairings }, podsAndNodes] = await Promise.all([
    readInventory(api),
    readPairings(api),
    readPodsAndNodes(api, volumes),
  ])
  const view = server.view()
  const facts = { ...inventory, ...podsAndNodes, view, pairings, paths: new Map() }
  const machines = view.machines.map(({ name }) => name)
  return await withMachinePaths(server, facts, volumes, machines, CALL_TIMEOUT_MS)
}
