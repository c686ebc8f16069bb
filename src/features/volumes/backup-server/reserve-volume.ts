/**
 * Reserves a new volume for a claim that does not exist yet. The storage class provisions the volume for a temporary
 * claim, which no pod uses, and muster then assigns it to the real claim's name.
 */
import * as z from 'zod'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { nullOnStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import { listObjects, readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { metadataSchema, section, text } from '../../../host/distribution/kubernetes/schemas.ts'
import { BACKUP_ANNOTATION } from '../core/policy.ts'
import { isAlive } from '../core/record.ts'
import {
  type ClaimSpec,
  PROVISION_TIMEOUT_MS,
  RESERVED_ANNOTATION,
  type ReservationRequest,
  type ReservationState,
} from '../core/reservation.ts'
import { VolumeError } from '../errors.ts'
import { VOLUMES_PATH } from '../kubernetes/binding.ts'
import { readClaims } from '../kubernetes/claims.ts'
import { readRecords } from '../kubernetes/records.ts'
import type { BackupServer } from './backup-server.ts'

const TEMPORARY_CLAIMS_PATH = '/api/v1/namespaces/kube-system/persistentvolumeclaims'
/** Makes a storage class that waits for the first pod provision the volume at once. The scheduler usually sets it. */
const SELECTED_NODE_ANNOTATION = 'volume.kubernetes.io/selected-node'
const POLL_INTERVAL_MS = 500

type Server = Pick<BackupServer, 'api' | 'clock' | 'view'>

const volumeSchema = z.object({
  metadata: metadataSchema,
  spec: section({ claimRef: section({ namespace: text, name: text, uid: text }) }),
})
const temporaryClaimSchema = z.object({
  spec: section({ volumeName: text }),
  status: section({ phase: text }),
})

const digestOf = (spec: ClaimSpec): string => sha256Hex(JSON.stringify(spec))

/** Reserves a volume unless the claim has one, and returns the resulting state. It can be repeated at any point. */
export async function reserveVolume(
  server: Server,
  { claim, spec, machine }: ReservationRequest,
  signal: AbortSignal,
): Promise<ReservationState> {
  const state = await readState(server, claim, spec)
  if (machine === null) return state

  const temporaryName = `muster-restore-${sha256Hex(claim).slice(0, 16)}`
  try {
    if (state !== 'no-volume') return state
    const volume = await provision(server, temporaryName, spec, await chooseNode(server, machine), signal)

    const [namespace, name] = claim.split('/')
    await server.api.request('PATCH', `${VOLUMES_PATH}/${encodeURIComponent(volume)}`, {
      metadata: { annotations: { [RESERVED_ANNOTATION]: digestOf(spec) } },
      spec: { claimRef: { namespace, name, uid: null, resourceVersion: null } },
    })
    return 'empty'
  } finally {
    // This also removes the temporary claim of an attempt that a crash has interrupted.
    await nullOnStatus(404, server.api.request('DELETE', `${TEMPORARY_CLAIMS_PATH}/${temporaryName}`))
  }
}

async function readState({ api }: Server, claim: string, spec: ClaimSpec): Promise<ReservationState> {
  const existing = (await readClaims(api)).find((candidate) => candidate.claim === claim)
  if (existing !== undefined) return existing.isDeleted ? 'terminating' : 'has-data'

  // A reference with a UID belongs to the deleted claim, and Kubernetes never binds such a volume again.
  const waiting = (await listObjects(api, VOLUMES_PATH, volumeSchema)).find(
    ({ metadata, spec: { claimRef } }) =>
      claimRef.uid === '' &&
      (`${claimRef.namespace}/${claimRef.name}` === claim || metadata.name === spec.volumeName),
  )
  if (waiting === undefined) return 'no-volume'

  const { name, annotations } = waiting.metadata
  const reservedFor = annotations[RESERVED_ANNOTATION]
  if (reservedFor === undefined) return 'has-data'
  if (reservedFor !== digestOf(spec)) {
    throw new VolumeError(
      `an unfinished rollback has reserved the volume ${name} for a claim of another size or class`,
      `delete it with \`kubectl delete pv ${name}\``,
    )
  }

  // A reserved volume is never backed up, so only a restore can have established it.
  const record = (await readRecords(api)).find(({ volume }) => volume === name)
  return record?.isEstablished === true && record.order === null ? 'has-data' : 'empty'
}

/** Prefers the volume's former machine. Otherwise all volumes get the same machine, because one pod may mount several. */
async function chooseNode({ api, view }: Server, formerMachine: string): Promise<string> {
  const readyNodes = (await api.nodes()).filter(({ name, ready }) => ready && isAlive(view(), name))
  const node =
    readyNodes.find(({ name }) => name === formerMachine) ??
    readyNodes.find(
      ({ isCordoned, taints }) => !isCordoned && taints.every(({ effect }) => effect === 'PreferNoSchedule'),
    )
  if (node !== undefined) return node.name
  throw new VolumeError('no machine is ready to run the volume’s pods', 'see `kubectl get nodes`')
}

/** Returns the name of the new PersistentVolume. */
async function provision(
  { api, clock }: Server,
  name: string,
  spec: ClaimSpec,
  node: string,
  signal: AbortSignal,
): Promise<string> {
  const metadata = { name, annotations: { [SELECTED_NODE_ANNOTATION]: node, [BACKUP_ANNOTATION]: 'none' } }
  const startedAt = clock.monotonic()

  while (clock.monotonic() - startedAt < PROVISION_TIMEOUT_MS) {
    const current = await readObject(api, `${TEMPORARY_CLAIMS_PATH}/${name}`, temporaryClaimSchema)
    if (current === null) await api.request('POST', TEMPORARY_CLAIMS_PATH, { metadata, spec })
    else if (current.status.phase === 'Bound') return current.spec.volumeName
    await clock.sleep(POLL_INTERVAL_MS, signal)
  }
  throw new VolumeError(
    `its storage class has provisioned no volume on ${node}`,
    `see \`kubectl events -n kube-system --for pvc/${name}\``,
  )
}
