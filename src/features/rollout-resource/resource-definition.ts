/** The CustomResourceDefinition of Rollout. Its schema comes from resource.ts. */
import * as z from 'zod'
import { rolloutSpecSchema, rolloutStatusSchema } from './resource.ts'

const GROUP = 'cluster.muster'
const VERSION = 'v1alpha1'
const PLURAL = 'rollouts'

export const ROLLOUT_API_VERSION = `${GROUP}/${VERSION}`
export const ROLLOUTS_PATH = `/apis/${ROLLOUT_API_VERSION}/${PLURAL}`
export const CRDS_PATH = '/apis/apiextensions.k8s.io/v1/customresourcedefinitions'

/** The revision of the CRD. Increment it with every change, because muster replaces only CRDs with a lower revision. */
const REVISION = 7
export const CRD_REVISION_ANNOTATION = `${GROUP}/revision`

export const ROLLOUT_CRD = {
  apiVersion: 'apiextensions.k8s.io/v1',
  kind: 'CustomResourceDefinition',
  metadata: { name: `${PLURAL}.${GROUP}`, annotations: { [CRD_REVISION_ANNOTATION]: String(REVISION) } },
  spec: {
    group: GROUP,
    // The resource is not namespaced, because the admin of one namespace must not be able to reboot all machines.
    scope: 'Cluster',
    names: { plural: PLURAL, singular: 'rollout', kind: 'Rollout', listKind: 'RolloutList' },
    versions: [
      {
        name: VERSION,
        served: true,
        storage: true,
        subresources: { status: {} },
        schema: {
          openAPIV3Schema: {
            type: 'object',
            description: 'A rollout of the operating system, as `muster upgrade` starts it.',
            required: ['spec'],
            properties: {
              spec: toStructuralSchema(rolloutSpecSchema),
              status: toStructuralSchema(rolloutStatusSchema),
            },
          },
        },
        additionalPrinterColumns: [
          { name: 'Target', type: 'string', jsonPath: '.status.target' },
          { name: 'Phase', type: 'string', jsonPath: '.status.phase' },
          { name: 'Done', type: 'string', jsonPath: '.status.done' },
          { name: 'Age', type: 'date', jsonPath: '.metadata.creationTimestamp' },
          { name: 'Message', type: 'string', jsonPath: '.status.message', priority: 1 },
        ],
      },
    ],
  },
} as const

/** Converts a schema into the structural form that the API server requires, without `additionalProperties`. */
function toStructuralSchema(schema: z.ZodType): object {
  const { $schema: _, ...structure } = z.toJSONSchema(schema, {
    io: 'input',
    target: 'openapi-3.0',
    override: ({ jsonSchema }) => {
      delete jsonSchema.additionalProperties
    },
  })
  return structure
}
