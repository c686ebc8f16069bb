/**
 * Finds the PodDisruptionBudgets that lack healthy pods. This covers operator-managed pods, which have no Deployment.
 * A budget's status is not enough, because it also expects pods that have finished and will never be ready again.
 */
import * as z from 'zod'
import { fullName } from '../../../core/status/apps/workloads.ts'
import { type ApiRequester, listObjects } from '../../distribution/kubernetes/objects.ts'
import { listPods } from '../../distribution/kubernetes/pods.ts'
import {
  listSchema,
  metadataSchema,
  type Pod,
  section,
  stringMap,
} from '../../distribution/kubernetes/schemas.ts'

const countSchema = z.number().default(0)
const requirementSchema = z.object({ key: z.string(), operator: z.string(), values: listSchema(z.string()) })
const budgetSchema = z.object({
  metadata: metadataSchema,
  spec: section({
    minAvailable: z.union([z.number(), z.string()]).nullish(),
    selector: z.object({ matchLabels: stringMap, matchExpressions: listSchema(requirementSchema) }).nullish(),
  }),
  status: section({ currentHealthy: countSchema, desiredHealthy: countSchema, expectedPods: countSchema }),
})
type Budget = z.infer<typeof budgetSchema>
type Requirement = z.infer<typeof requirementSchema>

/** The labels that Kubernetes gives to the pods of a Job. */
const JOB_LABEL = /^(batch\.kubernetes\.io\/)?(job-name|controller-uid)$/

export interface UnmetBudget {
  readonly name: string
  /** Whether the budget has no running or pending pod. An operator may create one soon, or the app is gone for good. */
  readonly isEmpty: boolean
}

export async function listUnmetBudgets(api: ApiRequester): Promise<UnmetBudget[]> {
  const unmet: UnmetBudget[] = []
  for (const budget of await listObjects(api, '/apis/policy/v1/poddisruptionbudgets', budgetSchema)) {
    const { metadata, spec, status } = budget
    // A budget without a selector covers no pods.
    if (spec.selector == null || !lacksPods(budget, status.expectedPods)) continue

    const requirements = requirementsOf(spec.selector)
    if (requirements.some(selectsJobs)) continue

    const labelSelector = requirements.map(formatRequirement).join(',')
    const pods = await listPods(api, { namespace: metadata.namespace, labelSelector })
    if (pods.length > 0 && pods.every(runsToCompletion)) continue

    // With an integer `minAvailable`, Kubernetes expects every pod that matches. Otherwise it asks their controllers.
    const livePods = pods.filter((pod) => !pod.isFinished && !runsToCompletion(pod))
    const expectedPods = typeof spec.minAvailable === 'number' ? livePods.length : status.expectedPods
    if (lacksPods(budget, expectedPods)) {
      unmet.push({ name: fullName(metadata), isEmpty: livePods.length === 0 })
    }
  }
  return unmet
}

const lacksPods = ({ status }: Budget, expectedPods: number): boolean =>
  status.currentHealthy < Math.max(status.desiredHealthy, expectedPods)

const runsToCompletion = ({ controller, isFinished, spec }: Pod): boolean =>
  controller?.kind === 'Job' || (isFinished && spec.restartPolicy !== 'Always')

const selectsJobs = ({ key, operator }: Requirement): boolean =>
  JOB_LABEL.test(key) && ['In', 'Exists'].includes(operator)

const requirementsOf = (selector: NonNullable<Budget['spec']['selector']>): Requirement[] => [
  ...Object.entries(selector.matchLabels).map(([key, value]) => ({ key, operator: 'In', values: [value] })),
  ...selector.matchExpressions,
]

function formatRequirement({ key, operator, values }: Requirement): string {
  if (operator === 'Exists') return key
  if (operator === 'DoesNotExist') return `!${key}`
  return `${key} ${operator.toLowerCase()} (${values.join(',')})`
}
