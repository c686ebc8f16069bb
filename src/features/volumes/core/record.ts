/** What the servers know of a volume. Kubernetes stores it, so the datastore's backups have it too. Only add fields. */
import * as z from 'zod'
import type { Inferred } from '../../../core/base/inferred.ts'
import type { Policy } from './policy.ts'
import { copyKindSchema, foundSchema } from './snapshots.ts'

/** `namespace/name`. It is safe as a relative path. */
export const claimSchema = z.string().regex(/^[a-z0-9][a-z0-9-]{0,62}\/[a-z0-9][a-z0-9.-]{0,252}$/)

export const reasonSchema = z.object({ message: z.string().max(2_048), hint: z.string().max(2_048) })
export type Fault = Inferred<typeof reasonSchema>

/** An object of Kubernetes, with all its fields. */
export const wholeObjectSchema: z.ZodType<object> = z.looseObject({})

/**
 * A save, restore or move that is under way. Each step is stored before it is taken.
 *
 *     ordered ─▶ prepare ─▶ stop ─▶ swap ─▶ bind
 *     └─ after a cut it is undone ─┘└─ finished ─┘
 */
const orderSchema = z.object({
  id: z.uuid(),
  kind: z.enum(['save', 'restore', 'move']),
  step: z.enum(['ordered', 'prepare', 'stop', 'swap', 'bind']),
  /** The ID of the server that carries it out, and when that last said so. */
  by: z.string(),
  at: z.number(),
  cluster: z.string(),
  to: z.string(),
  snapshot: foundSchema.nullable(),
  /** The PersistentVolume as it was. From `stop` to `bind` Kubernetes has none, so no pod can start. */
  object: wholeObjectSchema,
  progress: z.string(),
})
export type Order = Inferred<typeof orderSchema>

export const savedSchema = z.object({
  kind: copyKindSchema,
  bytes: z.number().min(0),
  pausedMs: z.number().min(0),
  /** Why the kind is `unfit`. */
  misfit: z.string().max(2_048).nullable(),
})
export type Saved = Inferred<typeof savedSchema>

const copySchema = z.object({
  place: z.string(),
  /** Why it lacks the newest backup. */
  fault: reasonSchema.nullable(),
  /** When it was last thinned out and read back, and what was wrong then. */
  checkedAt: z.number().nullable(),
  damage: z.string().nullable(),
})
export type Copy = Inferred<typeof copySchema>

export const outcomeSchema = reasonSchema.extend({ id: z.string(), ok: z.boolean() })

/** Times are in milliseconds since 1970. */
export const recordSchema = z.object({
  volume: z.string(),
  claim: claimSchema,
  /** The cluster whose machine has the data. It is another one after a restore on new machines. */
  cluster: z.string(),
  /** Since when the volume is known to be on its machine. */
  since: z.number(),
  cameFrom: z.string().nullable().default(null),
  /** Machines that may still have an old copy in the volume's place. */
  left: z.array(z.string()).default([]),
  /** The ID of the server that has the newest backup. */
  keeper: z.string().nullable().default(null),
  backup: savedSchema.extend({ at: z.number() }).nullable().default(null),
  copies: z.array(copySchema).default([]),
  triedAt: z.number().nullable().default(null),
  fault: reasonSchema.nullable().default(null),
  order: orderSchema.nullable().default(null),
  /** Of the last order. */
  outcome: outcomeSchema.nullable().default(null),
})
export type VolumeRecord = Inferred<typeof recordSchema>

/** A claimed volume that is a directory on one machine. */
export interface LocalVolume {
  readonly name: string
  readonly claim: string
  readonly machine: string
  readonly path: string
  readonly policy: Policy
  /** The PersistentVolume. */
  readonly object: object
  /** Null until a server has looked after it. */
  readonly record: VolumeRecord | null
}

export interface Machine {
  readonly id: string
  readonly name: string
  readonly isServer: boolean
  readonly alive: boolean
  /** Its Kubernetes works. */
  readonly isReady: boolean
  /** A rule keeps apps away from it. It may be a witness, with a small disk. */
  readonly isTainted?: boolean
}

/** The cluster as one server sees it now. */
export interface Site {
  readonly cluster: string
  readonly self: string
  readonly isLeader: boolean
  readonly machines: readonly Machine[]
  /** The setting `volume_backups`. 0 means never, and null that the cluster is older than the setting. */
  readonly everyMs: number | null
  readonly now: number
}

export const machineCalled = ({ machines }: Site, name: string): Machine | null =>
  machines.find((machine) => machine.name === name) ?? null

export const isAlive = (site: Site, name: string): boolean => machineCalled(site, name)?.alive === true

export const awaitsRecovery = ({ record }: LocalVolume, { cluster }: Site): boolean =>
  record !== null && record.cluster !== cluster
