/** Defines the labels that say whose an operator key or a read-only key is, such as "Anna's laptop". */
import * as z from 'zod'
import { nodeIdSchema } from '../base/record.ts'
import { AUTHORIZED_KEYS_MAX, type ClusterSettings, KEY_LABEL_LENGTH_MAX } from '../base/settings.ts'

export const keyLabelsSchema = z
  .array(z.strictObject({ key: nodeIdSchema, label: z.string().min(1).max(KEY_LABEL_LENGTH_MAX) }))
  .max(AUTHORIZED_KEYS_MAX)
export type KeyLabels = z.infer<typeof keyLabelsSchema>

/** Returns the last of the labels for each authorized key. The labels of other keys are dropped. */
export const labelsOfKeys = (
  { operators, readers = [] }: Pick<ClusterSettings, 'operators' | 'readers'>,
  labels: KeyLabels,
): KeyLabels =>
  [...new Set([...operators, ...readers])].flatMap(
    (key) => labels.findLast((entry) => entry.key === key) ?? [],
  )
