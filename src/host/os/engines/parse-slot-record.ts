import type * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import { SlotError } from '../slot-engine.ts'

/** Of muster's own record. Nothing is staged on a guess. */
export function parseSlotRecord<T>(path: string, text: string, schema: z.ZodType<T>): T {
  try {
    return schema.parse(JSON.parse(text))
  } catch (error) {
    throw new SlotError(
      'MUSTER_E_SLOT_LAYOUT',
      `${path} cannot be read: ${errorText(error)}`,
      'move it away: the next upgrade writes a new one, and until then the versions in the slots are unknown',
      { cause: error },
    )
  }
}
