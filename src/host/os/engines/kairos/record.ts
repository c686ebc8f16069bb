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
  /** The staged image. `sealed` is the SHA-256 of transition.img after its label and UUID were set. */
  staged: z
    .strictObject({ digest: imageDigestSchema, uuid: uuidSchema, sealed: imageDigestSchema })
    .nullable(),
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
  ended: z
    .strictObject({
      attempt: attemptSchema,
      digest: imageDigestSchema,
      how: z.enum(['confirmed', 'rolled-back']),
      reason: z.string().max(1_024).nullable(),
      /**
       * The file system UUID of the running OS image, saved if a cancelled upgrade has already replaced that image's
       * file on disk. It is valid only during the boot with this ID.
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
/** The number of images to remember, which covers all slots and several earlier images. */
const IMAGES_MAX = 16

export const EMPTY_RECORD: SlotRecord = {
  version: 1,
  images: [],
  staged: null,
  armed: null,
  ended: null,
  recovery: null,
}

export const parseRecord = (path: string, bytes: Uint8Array | null): SlotRecord =>
  bytes === null ? EMPTY_RECORD : parseSlotRecord(path, Buffer.from(bytes).toString('utf8'), recordSchema)

export const formatRecord = (record: SlotRecord): Uint8Array =>
  Buffer.from(`${JSON.stringify(record, null, 2)}\n`)

export function withImage(
  record: SlotRecord,
  image: SlotRecord['images'][number],
): Pick<SlotRecord, 'images'> {
  const others = record.images.filter(({ uuid }) => uuid !== image.uuid)
  return { images: [...others, image].slice(-IMAGES_MAX) }
}
