/**
 * Decides where a claim's newest data is after the datastore has gone back (rule 34 of docs/protocol.md).
 *
 * A *placement* names the directory with a claim's newest data. Each change is written first to Kubernetes, and then to
 * the servers' own disks. If a disk has a newer placement than Kubernetes, the datastore has therefore gone back, and
 * the PersistentVolume is rebound. Otherwise Kubernetes is right, and the placement follows it.
 */

import * as z from 'zod'
import {
  type Directory,
  directorySchema,
  isHarmless,
  isSameDirectory,
  type Origin,
  originSchema,
} from './copies.ts'
import { claimSchema, type LocalVolume } from './record.ts'
import { RESERVED_ANNOTATION } from './reservation.ts'

/** The number of a claim's former directories that are remembered. */
const FORMER_MAX = 16
/**
 * How long a job gets to store its placement after it has put new data in place. A machine that looked for outdated
 * directories within that time could set the new data aside.
 */
export const COMMIT_GRACE_MS = 5_000

const textMapSchema = z.record(z.string(), z.string()).default({})
/** The parts of a PersistentVolume from which it can be created again, for any claim. */
const templateSchema = z.object({
  metadata: z.object({ name: z.string(), labels: textMapSchema, annotations: textMapSchema }),
  spec: z.record(z.string(), z.unknown()).transform(({ claimRef: _, ...spec }) => spec),
})

export type Template = Readonly<z.infer<typeof templateSchema>>

/** The origin is known if a job has replaced the directory. Whoever sets the directory aside takes it from here. */
const formerSchema = directorySchema.extend({ origin: originSchema.optional() })

export const placementSchema = directorySchema.extend({
  cluster: z.string(),
  claim: claimSchema,
  /** The datastore's epoch when the placement was written. Each restore or rebuild begins a new epoch. */
  epoch: z.int().min(0),
  /** Counts the claim's placements. */
  generation: z.int().min(1),
  object: templateSchema,
  /** True if the claim was deleted. Its directory may still exist. */
  isDeleted: z.boolean(),
  /** The PersistentVolume of the storage that the claim has used since, if that is not a local directory. */
  replacement: templateSchema.optional(),
  /** The directories that the claim used before, whose data is outdated. */
  former: z.array(formerSchema).max(FORMER_MAX),
})
export type Placement = Readonly<z.infer<typeof placementSchema>>

/** What Kubernetes has stored about a claim's placement. */
export interface StoredPlacement {
  readonly placement: Placement | null
  /** True from the first to the last step of a repair. */
  readonly isRepairing: boolean
}

export interface PlacementFacts extends StoredPlacement {
  /** The newest placement on the servers' disks. */
  readonly onDisk: Placement | null
  readonly epoch: number
}

export interface ClaimFacts extends PlacementFacts {
  readonly cluster: string
  /** The PersistentVolumeClaim. Its `volumeName` is empty until it is bound. */
  readonly claim: { readonly volumeName: string; readonly isDeleted: boolean } | null
  readonly volume: LocalVolume | null
  /** The claim's PersistentVolume if it is not a local directory, such as an NFS share. */
  readonly otherStorage: object | null
  /** The claim of each PersistentVolume, by name. A *reserved* volume waits for a claim of that name. */
  readonly objects: ReadonlyMap<string, { readonly claim: string | null; readonly isReserved: boolean }>
}

export type PlacementAction =
  /** Stores a new placement. */
  | { readonly kind: 'record'; readonly placement: Placement }
  /** Deletes a deleted claim's placement from Kubernetes. The servers' disks keep it. */
  | { readonly kind: 'drop'; readonly placement: Placement }
  /** Makes Kubernetes agree with the placement, as {@link chooseRepair} decides. */
  | { readonly kind: 'repair'; readonly placement: Placement }

export type Repair =
  /** Points the claim's PersistentVolume, which is called `volume`, to the placement's directory. */
  | { readonly kind: 'rebind'; readonly volume: string }
  /** Points the claim's PersistentVolume to the storage that has replaced the directory. */
  | { readonly kind: 'replace'; readonly volume: string; readonly replacement: Template }
  /** Creates a PersistentVolume that waits for the claim. */
  | { readonly kind: 'reserve' }
  /** Leaves Kubernetes as it is, because the directory is gone or belongs to a volume that the claim cannot use. */
  | { readonly kind: 'none' }

/** The epoch comes first, so that a server that missed a restore cannot overrule what was decided after it. */
export const isNewer = (a: Placement, b: Placement | null): boolean =>
  b === null || (a.epoch - b.epoch || a.generation - b.generation) > 0

export const newestPlacement = ({ onDisk, placement }: PlacementFacts): Placement | null =>
  onDisk !== null && isNewer(onDisk, placement) ? onDisk : placement

function isRewound({ onDisk, placement, epoch }: PlacementFacts): boolean {
  if (onDisk === null || !isNewer(onDisk, placement)) return false
  const wasDropped = placement === null && onDisk.isDeleted && onDisk.epoch >= epoch
  return !wasDropped
}

const isOfEarlierEpoch = (facts: PlacementFacts): boolean =>
  (newestPlacement(facts)?.epoch ?? facts.epoch) < facts.epoch

/** Whether Kubernetes can be trusted about the claim's volume. No job may run for the volume otherwise. */
export const isSettled = (facts: PlacementFacts): boolean =>
  !facts.isRepairing && !isRewound(facts) && !isOfEarlierEpoch(facts)

/** A provisioner chooses a new name and path for each volume, whereas an operator may reuse both. */
const isProvisioned = (object: object): boolean =>
  'pv.kubernetes.io/provisioned-by' in templateSchema.parse(object).metadata.annotations

/** The kubelet creates the missing directory of a hostPath volume, but refuses to mount a missing `local` volume. */
export const isCreatedOnMount = (object: object): boolean => 'hostPath' in templateSchema.parse(object).spec

const isReservedByRollback = (object: object): boolean =>
  RESERVED_ANNOTATION in templateSchema.parse(object).metadata.annotations

const isForeign = ({ record }: LocalVolume, cluster: string): boolean =>
  record !== null && record.cluster !== cluster

const hasSameSpec = (a: Template, b: Template | undefined): boolean =>
  JSON.stringify(a.spec) === JSON.stringify(b?.spec)

/** Returns the successor of a placement. */
export const renewed = (placement: Placement, epoch: number): Placement => ({
  ...placement,
  epoch: Math.max(epoch, placement.epoch),
  generation: placement.generation + 1,
})

/**
 * Returns the placement as it counts after the datastore has gone back. An app may then have started in a former
 * directory, so none of them is known to be harmless.
 */
export const afterRewind = (placement: Placement): Placement => ({
  ...placement,
  former: placement.former.map(({ origin, ...directory }) =>
    origin === undefined || isHarmless(origin) ? directory : { ...directory, origin },
  ),
})

/**
 * Returns the placement which says that the volume's newest data is on `machine`.
 * @param origin why the data leaves the volume's present directory
 */
export function placedOn(
  machine: string,
  volume: Pick<LocalVolume, 'claim' | 'machine' | 'path' | 'object'>,
  facts: PlacementFacts & { readonly cluster: string },
  origin?: Origin,
): Placement {
  const { claim, path } = volume
  const previous = newestPlacement(facts)
  const object = templateSchema.parse(withDirectory(volume.object, volume.machine, { machine, path }))
  // A PersistentVolume that is created again with this mark would count as empty, and a rollback would restore over it.
  delete object.metadata.annotations[RESERVED_ANNOTATION]

  // The earlier path of a hand-written volume may contain the new one, or be a symlink to it, so it is never set aside.
  const isSuccessor =
    previous !== null &&
    mayReplace(previous.object, object) &&
    (isProvisioned(object) || previous.path === path)
  const inherited = isSuccessor ? [...previous.former, previous] : []
  const former = [...inherited, { ...volume, ...(origin && { origin }) }]
    .filter((directory, i, all) => i === all.findLastIndex((other) => isSameDirectory(other, directory)))
    .filter((directory) => !isSameDirectory(directory, { machine, path }))
    .map((directory) => formerSchema.parse(directory))
    .slice(-FORMER_MAX)

  const { cluster, epoch } = facts
  const { epoch: lastEpoch = 0, generation = 0 } = previous ?? {}
  return renewed(
    { cluster, claim, machine, path, object, former, isDeleted: false, epoch: lastEpoch, generation },
    epoch,
  )
}

/** Whether the directory of one PersistentVolume may take the place of the other's. */
const mayReplace = (a: object, b: object): boolean =>
  templateSchema.parse(a).metadata.name === templateSchema.parse(b).metadata.name ||
  (isProvisioned(a) && isProvisioned(b))

/** Returns a copy of a PersistentVolume of the machine `from` that points to another directory. */
export function withDirectory(object: object, from: string, { machine, path }: Directory): object {
  const { metadata, spec } = z.looseObject({ metadata: z.unknown(), spec: z.looseObject({}) }).parse(object)
  const source = 'hostPath' in spec ? 'hostPath' : 'local'
  // Replace the old machine's name wherever it appears in the node affinity.
  const nodeAffinity: unknown = JSON.parse(JSON.stringify(spec.nodeAffinity), (_, value) =>
    value === from ? machine : value,
  )
  return { metadata, spec: { ...spec, nodeAffinity, [source]: { ...(spec[source] as object), path } } }
}

/**
 * Returns the PersistentVolume that waits for a claim. Kubernetes provisions an empty volume for a claim that asks for
 * more than the waiting one offers, so a provisioned volume offers everything. Neither field limits a local directory.
 */
export function toWaitingVolume(object: Template): Template {
  if (!isProvisioned(object)) return object

  // Kubernetes allows no other access mode together with this one.
  const isForOnePod = [object.spec.accessModes].flat().includes('ReadWriteOncePod')
  const accessModes = isForOnePod ? ['ReadWriteOncePod'] : ['ReadWriteOnce', 'ReadOnlyMany', 'ReadWriteMany']
  return { ...object, spec: { ...object.spec, accessModes, capacity: { storage: '1Pi' } } }
}

/** Returns what a server has to do about a claim's placement, or null if Kubernetes and the disks agree. */
export function nextPlacementAction(facts: ClaimFacts): PlacementAction | null {
  const { claim, volume, objects, epoch } = facts
  const newest = newestPlacement(facts)
  if (newest === null) return observeVolume(facts)

  // A job from an earlier epoch may have been undone since, so it must not be finished. A delayed write can also end
  // that job in the restored datastore, where it has not yet recreated the PersistentVolume.
  const object = objects.get(newest.object.metadata.name)
  const isWithdrawn =
    object === undefined && claim?.volumeName === newest.object.metadata.name && !newest.isDeleted
  const hasOldJob = isOfEarlierEpoch(facts) && (Boolean(volume?.record?.order) || isWithdrawn)
  if (facts.isRepairing || isRewound(facts) || hasOldJob) return { kind: 'repair', placement: newest }

  const isReserved = object?.claim === newest.claim && object.isReserved
  // Kubernetes provisions an empty volume for a claim that the reserved one does not fit.
  const hasEmptyVolume =
    volume !== null && volume.name !== newest.object.metadata.name && mayReplace(volume.object, newest.object)
  if (isReserved && hasEmptyVolume && chooseRepair(newest, facts).kind === 'rebind') {
    return { kind: 'repair', placement: newest }
  }

  const change = isReserved && claim?.isDeleted ? null : observeVolume(facts)
  if (change !== null) return change

  const replacement = facts.otherStorage && templateSchema.parse(facts.otherStorage)
  if (replacement !== null && !hasSameSpec(replacement, newest.replacement)) {
    return { kind: 'record', placement: renewed({ ...newest, isDeleted: true, replacement }, epoch) }
  }

  const isInUse = object?.claim === newest.claim || claim?.volumeName === newest.object.metadata.name
  if (!isInUse && !newest.isDeleted && volume === null) {
    return { kind: 'record', placement: renewed({ ...newest, isDeleted: true }, epoch) }
  }
  if (isOfEarlierEpoch(facts)) return { kind: 'record', placement: renewed(newest, epoch) }
  return newest.isDeleted && facts.placement !== null ? { kind: 'drop', placement: newest } : null
}

/** Follows a volume that was created or changed by something other than a job. A job records its own result. */
function observeVolume(facts: ClaimFacts): PlacementAction | null {
  const { volume, cluster } = facts
  if (volume === null || isForeign(volume, cluster)) return null
  // Such a volume is empty until its restore, which records the placement.
  if (facts.claim === null && isReservedByRollback(volume.object)) return null

  const newest = newestPlacement(facts)
  const isPlaced = newest?.isDeleted === false && newest.object.metadata.name === volume.name
  // A job can begin before a new volume has a placement, and the app keeps writing while a move copies its data.
  const needsFirstPlacement = !isPlaced && facts.claim?.volumeName === volume.name
  if (volume.record?.order && volume.record.order.kind !== 'save' && !needsFirstPlacement) return null

  const placement = placedOn(volume.machine, volume, facts)
  const isUnchanged = isPlaced && hasSameSpec(newest.object, placement.object)
  return isUnchanged ? null : { kind: 'record', placement }
}

/** Decides how a claim gets back its newest data. */
export function chooseRepair(placement: Placement, facts: ClaimFacts): Repair {
  const { claim, volume, otherStorage, objects, cluster } = facts
  const { name } = placement.object.metadata
  const isForeignVolume = volume !== null && isForeign(volume, cluster)

  // An interrupted repair may have begun to delete the PersistentVolume that it had just created.
  const isReplacing = facts.isRepairing && placement.replacement !== undefined
  if (placement.isDeleted && otherStorage !== null && !isReplacing) return { kind: 'none' }
  // A terminating claim would take the newest data with it, so it gets neither storage nor a directory.
  if (placement.replacement !== undefined) {
    return claim?.volumeName && !claim.isDeleted && !isForeignVolume
      ? { kind: 'replace', volume: claim.volumeName, replacement: placement.replacement }
      : { kind: 'none' }
  }

  const owner = objects.get(name)?.claim ?? placement.claim
  if (owner !== placement.claim) return { kind: 'none' }
  if (claim?.volumeName === name) return { kind: 'rebind', volume: name }
  if (placement.isDeleted) return { kind: 'none' }

  if (claim?.isDeleted || (claim === null && volume === null)) return { kind: 'reserve' }
  if (isForeignVolume) return { kind: 'none' }
  // A claim's volume name is immutable, so the PersistentVolume of that name takes over the newest directory.
  return { kind: 'rebind', volume: claim?.volumeName || (volume?.name ?? name) }
}

export interface ObsoletePath {
  readonly path: string
  /** True if a directory at this path has outdated data. Otherwise it is a deleted claim's newest data. */
  readonly isOutdated: boolean
  readonly isCreatedOnMount: boolean
  readonly origin?: Origin | undefined
}

/** Lists the paths on a machine that a restored PersistentVolume may name, although they lack the newest data. */
export function obsoletePaths(placements: readonly Placement[], machine: string): ObsoletePath[] {
  const pathsInUse = new Set(
    placements.flatMap((placement) =>
      placement.machine === machine && !placement.isDeleted ? placement.path : [],
    ),
  )
  return placements.flatMap((placement) =>
    [...placement.former, placement]
      .filter((directory) => directory.machine === machine && !pathsInUse.has(directory.path))
      .map((directory) => ({
        path: directory.path,
        isOutdated: directory !== placement,
        isCreatedOnMount: isCreatedOnMount(placement.object),
        ...('origin' in directory && { origin: directory.origin }),
      })),
  )
}
