/** Chooses the machine to which a set of volumes is restored or moved. */

import type { VolumeSet } from '../core/claim-sets.ts'
import { selectDefaultTarget } from '../core/jobs.ts'
import type { VolumeRequest } from '../core/listing.ts'
import { isAlive, machineNamed } from '../core/record.ts'
import { VolumeError } from '../errors.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { type BackupServer, requireAliveMachine } from './backup-server.ts'

export async function chooseTarget(
  server: BackupServer,
  { kind, to }: Pick<VolumeRequest, 'kind' | 'to'>,
  [volume]: VolumeSet,
  _signal: AbortSignal,
): Promise<string> {
  const { volumes: allVolumes } = await readInventory(server.api)
  const view = server.view()
  const readyNodes = (await server.api.nodes()).filter(({ name, ready }) => ready && isAlive(view, name))
  const schedulableNodes = readyNodes
    .filter(
      ({ isCordoned, taints }) => !isCordoned && taints.every(({ effect }) => effect === 'PreferNoSchedule'),
    )
    .map(({ name }) => name)

  const staysInPlace = kind === 'restore' && isAlive(view, volume.machine)
  const target =
    to ?? (staysInPlace ? volume.machine : selectDefaultTarget(volume, allVolumes, schedulableNodes))
  if (target === null) {
    throw new VolumeError('no other machine is ready to run the volume’s pods', 'see `kubectl get nodes`')
  }
  if (kind === 'move' && target === volume.machine) {
    throw new VolumeError(`the volume of ${volume.claim} is already on ${target}`, 'see `muster volume list`')
  }
  if (machineNamed(view, target) === null) {
    throw new VolumeError(`no machine is called ${target}`, 'see `muster node list`')
  }

  // Check that no other volume uses the same path on the target machine, as manually created volumes often do.
  const conflicting = allVolumes.find(
    (other) =>
      other.name !== volume.name &&
      other.path === volume.path &&
      (other.record?.order?.to ?? other.machine) === target,
  )
  if (conflicting !== undefined) {
    throw new VolumeError(
      `the path ${volume.path} on ${target} is already used by the volume of ${conflicting.claim}`,
      'choose another machine',
    )
  }

  requireAliveMachine(server, target)
  if (!readyNodes.some(({ name }) => name === target)) {
    throw new VolumeError(
      `the target machine ${target} is not ready for pods`,
      'check the machine’s state with `kubectl get nodes`, or choose another machine',
    )
  }
  return target
}
