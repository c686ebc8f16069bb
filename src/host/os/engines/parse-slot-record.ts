/** Parses the file in which a slot engine stores its state. */
import type * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { SlotError } from '../slot-engine.ts'

/**
 * Parses slots.json, which records the OS image in each slot. Throws if the file is invalid, because an upgrade could
 * otherwise overwrite the wrong slot.
 */
export function parseSlotRecord<T>(path: string, text: string, schema: z.ZodType<T>): T {
  try {
    return schema.parse(JSON.parse(text))
  } catch (error) {
    throw new SlotError(
      'MUSTER_E_SLOT_LAYOUT',
      `${path} cannot be read: ${errorText(error)}`,
      'move the file away, and the next upgrade will recreate it. Until then, muster cannot show which OS version each slot holds',
      { cause: error },
    )
  }
}
