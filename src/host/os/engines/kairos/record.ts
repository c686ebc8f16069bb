/** Defines <COS_STATE>/muster/slots.json, which records the images in the slots and the state of an upgrade. */
import * as z from 'zod'
import { imageDigestSchema } from '../../slot-engine.ts'
import { parseSlotRecord } from '../parse-slot-record.ts'

const uuidSchema = z.string().regex(/^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/)
const attemptSchema = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER)
const bootIdSchema = z.string().max(64)

const knownImageSchema = z.strictObject({
  uuid: uuidSchema,
  digest: imageDigestSchema,
  version: z.string().max(256).nullable(),
})

export const recordSchema = z.strictObject({
  version: z.literal(1),
  images: z.array(knownImageSchema).max(16),
  /**
   * The OS image that is written to disk but not yet selected for booting. `sealed` is the file's SHA-256, which
   * differs from `digest` because muster has set the file system's label and UUID.
   */
  staged: z
    .strictObject({ digest: imageDigestSchema, uuid: uuidSchema, sealed: imageDigestSchema })
    .nullable(),
  /** The trial boot that is scheduled or running. `attempt` is the ID of the upgrade's disruption lock. */
  armed: z
    .strictObject({
      attempt: attemptSchema,
      digest: imageDigestSchema,
      uuid: uuidSchema,
      /** The kernel's boot ID when the trial boot was scheduled. A different ID means that the machine has rebooted. */
      bootId: bootIdSchema,
      /** The slot and image that were running when the trial boot was scheduled. */
      from: z.strictObject({ slot: z.string().max(64), uuid: uuidSchema.nullable() }),
    })
    .nullable(),
  /** The outcome of the last upgrade that has ended. */
  ended: z
    .strictObject({
      attempt: attemptSchema,
      digest: imageDigestSchema,
      how: z.enum(['confirmed', 'rolled-back']),
      reason: z.string().max(1_024).nullable(),
      /**
       * Identifies the running OS image after a cancelled upgrade has replaced its file on disk, so that its UUID can
       * no longer be read from that file. The entry is valid only until the next reboot.
       */
      displaced: z
        .strictObject({ bootId: bootIdSchema, uuid: uuidSchema.nullable() })
        .nullable()
        .default(null),
    })
    .nullable(),
  /** The digest of the recovery image, or null if the recovery slot still holds the installer's image. */
  recovery: imageDigestSchema.nullable().default(null),
})
export type SlotRecord = z.infer<typeof recordSchema>

/** How many OS images are listed in slots.json, enough for those in all slots and several earlier ones. */
const IMAGES_MAX = 16

export const EMPTY_SLOT_RECORD: SlotRecord = {
  version: 1,
  images: [],
  staged: null,
  armed: null,
  ended: null,
  recovery: null,
}

export const parseRecord = (path: string, bytes: Uint8Array | null): SlotRecord =>
  bytes === null
    ? EMPTY_SLOT_RECORD
    : parseSlotRecord(path, Buffer.from(bytes).toString('utf8'), recordSchema)

export const formatRecord = (record: SlotRecord): Uint8Array =>
  Buffer.from(`${JSON.stringify(record, null, 2)}\n`)

export function withImage(
  record: SlotRecord,
  image: SlotRecord['images'][number],
): Pick<SlotRecord, 'images'> {
  const otherImages = record.images.filter(({ uuid }) => uuid !== image.uuid)
  return { images: [...otherImages, image].slice(-IMAGES_MAX) }
}
