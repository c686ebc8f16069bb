/** Messages on the serial line between a test and the virtual machine, one JSON document per line. */
import * as z from 'zod'
import { slotStatusSchema } from '../../src/host/os/slot-engine.ts'

const attempt = z.number().int().min(0)

export const guestCommandSchema = z.discriminatedUnion('verb', [
  z.strictObject({ verb: z.literal('status') }),
  z.strictObject({
    verb: z.literal('stage'),
    image: z.strictObject({ digest: z.string(), size: z.number(), version: z.string().nullable() }),
    stepwise: z.boolean(),
  }),
  z.strictObject({ verb: z.literal('arm'), attempt, digest: z.string(), stepwise: z.boolean() }),
  z.strictObject({ verb: z.literal('confirm'), attempt }),
  z.strictObject({ verb: z.literal('renew-config'), grubConfig: z.string(), stepwise: z.boolean() }),
  z.strictObject({ verb: z.literal('rollback'), attempt, reason: z.string() }),
  z.strictObject({
    verb: z.literal('spoil'),
    slot: z.enum(['active', 'passive']),
    /** The kind of damage: GRUB cannot read the image, the initrd finds no root, or init exits. */
    how: z.enum(['unreadable', 'rootless', 'panics']),
  }),
  z.strictObject({ verb: z.literal('reboot') }),
  z.strictObject({ verb: z.literal('go') }),
])
export type GuestCommand = z.infer<typeof guestCommandSchema>

export const guestMessageSchema = z.discriminatedUnion('kind', [
  z.strictObject({ kind: z.literal('up'), version: z.string(), status: slotStatusSchema }),
  z.strictObject({ kind: z.literal('step'), name: z.string() }),
  z.strictObject({ kind: z.literal('done'), status: slotStatusSchema }),
  z.strictObject({ kind: z.literal('failed'), message: z.string() }),
])
export type GuestMessage = z.infer<typeof guestMessageSchema>
