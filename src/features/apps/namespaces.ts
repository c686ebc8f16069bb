/** Finds the namespaces that Kubernetes is deleting, and what holds them up. */
import * as z from 'zod'
import { type ApiRequester, listObjects } from '../../host/distribution/kubernetes/objects.ts'
import { conditions, metadataSchema, section } from '../../host/distribution/kubernetes/schemas.ts'
import type { TerminatingNamespace } from './api.ts'
import { REASON_LENGTH_MAX } from './app-report.ts'

const namespaceSchema = z.object({ metadata: metadataSchema, status: section({ conditions }) })

export async function terminatingNamespaces(
  api: ApiRequester,
  names: readonly string[],
): Promise<TerminatingNamespace[]> {
  const namespaces = await listObjects(api, '/api/v1/namespaces', namespaceSchema, { isRequired: true })
  return namespaces
    .filter(({ metadata }) => names.includes(metadata.name) && metadata.deletionTimestamp != null)
    .map(({ metadata, status }) => ({
      name: metadata.name,
      conditions: status.conditions
        .filter((condition) => condition.status === 'True')
        .map(({ type, message }) => ({ type, message: (message ?? '').slice(0, REASON_LENGTH_MAX) })),
    }))
}
