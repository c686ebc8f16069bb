/** Checks whether a Node meets a pod's required node affinity. */
import * as z from 'zod'

const requirementsSchema = z
  .array(z.object({ key: z.string(), operator: z.string(), values: z.array(z.string()).default([]) }))
  .default([])
type Requirement = z.infer<typeof requirementsSchema>[number]

export const nodeSelectorTermsSchema = z
  .array(z.object({ matchExpressions: requirementsSchema, matchFields: requirementsSchema }))
  .default([])
export type NodeSelectorTerm = z.infer<typeof nodeSelectorTermsSchema>[number]

function meetsRequirement({ operator, values }: Requirement, value: string | undefined): boolean {
  if (value === undefined) return operator === 'NotIn' || operator === 'DoesNotExist'

  switch (operator) {
    case 'In':
      return values.includes(value)
    case 'NotIn':
      return !values.includes(value)
    case 'Gt':
      return Number(value) > Number(values[0])
    case 'Lt':
      return Number(value) < Number(values[0])
    default:
      return operator === 'Exists'
  }
}

/** A Node must meet all requirements of one term. The only field that a term can match is the Node's name. */
export function meetsAffinity(
  { name, labels }: { readonly name: string; readonly labels: Readonly<Record<string, string>> },
  terms: readonly NodeSelectorTerm[],
): boolean {
  const meetsTerm = ({ matchExpressions, matchFields }: NodeSelectorTerm): boolean =>
    matchExpressions.every((requirement) => meetsRequirement(requirement, labels[requirement.key])) &&
    matchFields.every((requirement) => meetsRequirement(requirement, name))

  return terms.length === 0 || terms.some(meetsTerm)
}
