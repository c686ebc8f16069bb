/** What a person sees before a new era. */
import * as z from 'zod'
import type { Inferred } from '../base/inferred.ts'
import { digestSchema } from '../base/record.ts'

const positionSchema = z.object({ term: z.number(), index: z.number() })

const nodeSchema = z.object({
  id: z.string(),
  name: z.string(),
  role: z.enum(['server', 'agent']),
  answers: z.boolean(),
  plan: positionSchema.nullable(),
  /** Code of what keeps it from voting; null if it votes. */
  blocked: z.string().nullable(),
  /** `logIndex` is that of the last log entry. */
  datastore: z
    .object({ epoch: z.number(), healthy: z.boolean(), logIndex: z.number().nullable() })
    .nullable(),
})
export type SurveyNode = Inferred<typeof nodeSchema>

const proposalSchema = z.object({
  id: digestSchema,
  /** new: begins here. confirm: another survivor proposes it. follow: it began without this node. */
  kind: z.enum(['new', 'confirm', 'follow']),
  survivors: z.array(z.string()),
  dropped: z.array(z.string()),
  /** Whose data the datastore continues from. */
  source: z.string().nullable(),
  /** Last plan before the new era. */
  plan: positionSchema,
  /** Including this one. An operator's signature replaces them. */
  waitsFor: z.array(z.string()),
  consequences: z.array(z.string()),
})
export type GenerationProposal = Inferred<typeof proposalSchema>

export const surveySchema = z.object({
  era: digestSchema.nullable(),
  nodes: z.array(nodeSchema),
  proposal: proposalSchema.nullable(),
  refused: z.object({ message: z.string(), hint: z.string() }).nullable(),
})
export type RecoverySurvey = Inferred<typeof surveySchema>
