/**
 * Checks on every reconcile pass that the local data belongs to the planned datastore, and writes the marker file if
 * there is no data. This prevents starting a datastore on another cluster's data, and losing data (rules 4 and 8 of
 * docs/protocol.md: a cluster has only one datastore, and muster never deletes one on its own).
 */
import type { DistributionSpec } from '../../../core/plan/specs.ts'
import {
  type DatastoreError,
  foreignData,
  memberRemoved,
  noData,
  type ServerAndPeers,
} from '../datastore-problems.ts'
import { type DataState, type Marker, sameDatastore, writeMarker } from '../marker.ts'

export interface OwnedData {
  readonly path: string
  readonly markerPath: string
  read(): DataState
  wasRemoved(): boolean
  /** Stops the service that uses the data. */
  end(reason: string): Promise<unknown>
  undoRestore(): Promise<boolean>
  /** Moves the data aside without deleting it. */
  quarantine(epoch: number): Promise<void>
  explainForeign(): DatastoreError | null
  throwIfSuperseded(): void
}

type DatastoreSpec = ServerAndPeers &
  Pick<Extract<DistributionSpec, { genesis: unknown }>, 'action' | 'genesis' | 'epoch'>

/**
 * Throws if the datastore's data is unexpectedly missing or belongs to another cluster, and moves obsolete data aside.
 * `isMember` is false on an agent, which has no datastore member. `isIncomplete` means that the data was left by an
 * interrupted first start.
 */
export async function ensureDataOwnership(
  data: OwnedData,
  spec: DatastoreSpec,
  isMember = true,
  isIncomplete = false,
): Promise<void> {
  const { action, genesis, epoch } = spec
  const desiredMarker: Marker = { genesis, epoch }
  const { isPresent, marker } = data.read()
  const isOurs = isMember && sameDatastore(marker, desiredMarker)

  // Local etcd data is obsolete if this machine became an agent, etcd was rebuilt since, or its first start never
  // finished.
  const isAbandoned = marker?.genesis === genesis && (!isMember || marker.epoch < epoch || isIncomplete)
  // A server that should only `run` needs its existing data, so its obsolete data is reported instead of moved aside.
  const mayQuarantine = isAbandoned && (!isMember || action !== 'run')
  if (isPresent && !isOurs && !mayQuarantine) {
    await data.end('its data belongs to another datastore')
    if (await data.undoRestore()) return ensureDataOwnership(data, spec, isMember, isIncomplete)
    throw data.explainForeign() ?? foreignData(data.path, marker, desiredMarker)
  }

  const wasRemoved = isMember && data.wasRemoved()
  if (wasRemoved && action !== 'join') {
    // This machine was removed from the etcd cluster and is not meant to rejoin. Stop the service, because k3s would
    // otherwise rejoin by itself.
    await data.end('the datastore has removed its member')
    throw memberRemoved(data.path)
  }

  if (isPresent && (isAbandoned || wasRemoved)) await data.quarantine(marker?.epoch ?? epoch)
  if (!isMember) return

  const { hasLog, marker: currentMarker } = data.read()
  if (action === 'run' && !hasLog) throw noData(data.path, spec)
  if (sameDatastore(currentMarker, desiredMarker)) return
  data.throwIfSuperseded()
  await writeMarker(data.markerPath, desiredMarker)
}
