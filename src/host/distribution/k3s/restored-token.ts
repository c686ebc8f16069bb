/**
 * Finishes a k3s restore. Before any node joins, muster clears the node passwords and Node addresses that came from the
 * backup, so that the nodes can register their current values.
 *
 * The CA keys in a backup are encrypted with the server token of that time. k3s therefore starts with the backup's
 * token, which muster then rotates to the plan's token. After a power cut during the rotation, muster tries both.
 */
import { readFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { releasesWithMissingFeature } from '../../../core/kubernetes/releases.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { writeDurably, writeDurablySync } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { type KubernetesApi, KubernetesApiError } from '../kubernetes/api.ts'
import { tokenNotRotated, tooOldForBackup } from '../kubernetes/problems/kubernetes-problems.ts'
import { readLastStart } from '../kubernetes/start/last-start.ts'
import { clearAddress, setInternalIp } from './node-address.ts'
import type { K3sPaths } from './paths.ts'
import { deleteNodePassword, rotateToken } from './supervisor-api.ts'
import { acceptsPassword } from './token-rotation.ts'
import { extractTokenPassword, serverPassword } from './tokens.ts'

const restoreRecordSchema = z.strictObject({
  version: z.literal(1),
  /** The datastore's generation number, which each restore increments. It tells which restore this file belongs to. */
  epoch: z.number().int().min(1),
  /**
   * The password part of the k3s server token that was saved in the restored backup. It is null after restoring a local
   * etcd snapshot, which needs no token other than the current one.
   */
  password: z.string().nullable(),
  /** Whether to start k3s with the server password from the restored backup instead of the cluster's current one. */
  isTold: z.boolean(),
})
type RestoreRecord = z.infer<typeof restoreRecordSchema>

const recordPath = ({ state }: K3sPaths): string => join(state, 'former-token.json')
const serializeRecord = (record: RestoreRecord): string => `${JSON.stringify(record)}\n`

type WithEpoch = Pick<KubernetesSpec, 'epoch'>

function readRestoreRecord(paths: K3sPaths, { epoch }: WithEpoch): RestoreRecord | null {
  const record = readJsonFile(recordPath(paths), restoreRecordSchema)
  return record?.epoch === epoch ? record : null
}

/** Records that a restore has begun, so that k3s starts with the backup's password, if there is one. */
export async function recordRestore(
  paths: K3sPaths,
  { epoch }: WithEpoch,
  password: string | null,
): Promise<void> {
  await writeDurably(recordPath(paths), serializeRecord({ version: 1, epoch, password, isTold: true }))
}

/**
 * Rejects a backup that was made with a different k3s server token, if k3s is too old for `k3s token rotate`. The
 * restored cluster would be stuck with the backup's token, so the other servers could not join.
 */
export function checkTokenCanChange(paths: K3sPaths, password: string): void {
  const version = readLastStart(paths.state)?.k3s ?? null
  const releases = releasesWithMissingFeature('token-rotation', version)
  if (releases !== null && extractTokenPassword(readFileSync(paths.serverToken, 'utf8')) !== password) {
    throw tooOldForBackup(`${version}`, releases)
  }
}

export const isRestoreUnfinished = (paths: K3sPaths, spec: WithEpoch): boolean =>
  readRestoreRecord(paths, spec) !== null

export const hasFormerToken = (paths: K3sPaths, spec: WithEpoch): boolean =>
  readRestoreRecord(paths, spec)?.password != null

/** Returns the backup's server password if k3s must start with it, and otherwise null. */
export function passwordOfBackup(paths: K3sPaths, spec: WithEpoch): string | null {
  const record = readRestoreRecord(paths, spec)
  return record?.isTold === true ? record.password : null
}

/** Switches the next start between the backup's password and the cluster's current one. */
export function tryOtherToken(paths: K3sPaths, spec: WithEpoch): void {
  const record = readRestoreRecord(paths, spec)
  if (record !== null) {
    writeDurablySync(recordPath(paths), serializeRecord({ ...record, isTold: !record.isTold }))
  }
}

/** Finishes a recorded restore, if any. Returns false if k3s must restart to use the rotated token. */
export async function finishRestore(
  spec: KubernetesSpec,
  api: KubernetesApi,
  paths: K3sPaths,
): Promise<boolean> {
  const record = readRestoreRecord(paths, spec)
  if (record === null || spec.secret === null) return true

  const desiredPassword = serverPassword(spec.secret, spec.made)
  try {
    for (const node of await api.nodes()) {
      await deleteNodePassword(api, node.name)
      const plannedServer = spec.servers.find(({ name }) => name === node.name)
      await (plannedServer === undefined
        ? clearAddress(node, api)
        : setInternalIp(node, plannedServer.address, api))
    }

    const { password } = record
    const usesCurrentToken = password === null || (await acceptsPassword(api, desiredPassword))
    if (!usesCurrentToken) await rotateToken(api, password, desiredPassword)
    await rm(recordPath(paths))
    return usesCurrentToken
  } catch (error) {
    if (error instanceof KubernetesApiError) throw tokenNotRotated('k3s', error.message)
    throw error
  }
}
