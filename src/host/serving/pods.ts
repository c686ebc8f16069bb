/** The fields of pods that the serving checks read. */
import * as z from 'zod'
import type { WorkloadPod } from '../../core/serving/verdict.ts'
import type { Requests } from '../distribution/kubernetes/objects.ts'
import { listAll } from '../observe/health/read-workloads.ts'

const text = z.string().default('')
const listOf = <T extends z.ZodRawShape>(shape: T) => z.array(z.object(shape)).default([])
const cause = z.object({ reason: text, message: text })
export const labelsSchema = z.record(z.string(), z.string()).default({})

const podSchema = z.object({
  metadata: z.object({
    name: text,
    namespace: text,
    uid: text,
    labels: labelsSchema,
    deletionTimestamp: z.string().nullish(),
    ownerReferences: listOf({ kind: text, name: text }),
  }),
  spec: z.object({
    nodeName: text,
    hostNetwork: z.boolean().default(false),
    restartPolicy: z.string().default('Always'),
    containers: listOf({ ports: listOf({ containerPort: z.number(), protocol: text }) }),
  }),
  status: cause
    .extend({
      phase: text,
      podIP: text,
      conditions: listOf({
        type: text,
        status: text,
        message: text,
        lastTransitionTime: z.string().nullish(),
      }),
      containerStatuses: listOf({
        containerID: text,
        state: z
          .object({
            running: z.object({ startedAt: z.string().nullish() }).optional(),
            waiting: cause.optional(),
            // Any other message is the app's own output.
            terminated: cause
              .transform((end) => (end.reason === 'StartError' ? end : { ...end, message: '' }))
              .optional(),
          })
          .prefault({}),
      }),
    })
    .prefault({}),
})
export type Pod = z.infer<typeof podSchema>

/** Leaves out pods that are being deleted. */
export async function listPods(api: Requests, namespace: string | null, selector: object): Promise<Pod[]> {
  const path = namespace === null ? '/api/v1/pods' : `/api/v1/namespaces/${namespace}/pods`
  const pods = await listAll(api, path, podSchema, selector)
  return pods.filter(({ metadata }) => metadata.deletionTimestamp == null)
}

const conditionOf = ({ status }: Pod, wanted: string) => status.conditions.find(({ type }) => type === wanted)

export const isReady = (pod: Pod): boolean => conditionOf(pod, 'Ready')?.status === 'True'
export const hasEnded = ({ status }: Pod): boolean => ['Succeeded', 'Failed'].includes(status.phase)

export function asWorkloadPod(pod: Pod): WorkloadPod {
  const { metadata, spec, status } = pod
  const running = status.containerStatuses.find(({ state }) => state.running)
  const [stopped = status] = status.containerStatuses.flatMap(
    ({ state }) => state.waiting ?? state.terminated ?? [],
  )
  const reason = [stopped.reason, stopped.message, conditionOf(pod, 'PodScheduled')?.message].filter(Boolean)
  const readyAt = Date.parse(conditionOf(pod, 'ContainersReady')?.lastTransitionTime ?? '')
  // The owner of a static pod is its Node.
  const owner = metadata.ownerReferences.find(({ kind }) => kind !== 'Node') ?? metadata
  return {
    owner: `${metadata.namespace}/${owner.name}`,
    isScheduled: spec.nodeName !== '',
    isReady: isReady(pod),
    container: running?.containerID.replace(/^.*\/\//, '') ?? null,
    startupMs: readyAt - Date.parse(running?.state.running?.startedAt ?? '') || 0,
    reason:
      reason.join(': ').slice(0, 300) ||
      (running ? 'its readiness probe has not passed' : 'it has not started'),
  }
}
