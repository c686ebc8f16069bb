/**
 * Defines the permission table that docs/permissions.md shows, and enforces it for remote API requests. Cluster commands,
 * including those from the local socket, are authorized separately in core/plan/command-authority.ts.
 */
import type { Explanation } from '../../core/base/problem.ts'

/** Whether an action is allowed. `signed` allows it only with an operator's signature on each command. */
type AccessLevel = 'yes' | 'signed' | 'no'

interface Permission {
  /** Describes the action, as shown in the permission table of docs/permissions.md. */
  readonly description: string
  /** The access of local users on a server: root and members of the group `muster`. */
  readonly server: AccessLevel
  readonly agent: AccessLevel
  /** The access of a remote client that authenticates with an operator key. */
  readonly operator: AccessLevel
  /** The access of a remote client that authenticates with a read-only key. */
  readonly reader: AccessLevel
  /** The access of the read-only dashboard. */
  readonly page: AccessLevel
  /** The access of anyone who has the network token. */
  readonly token: AccessLevel
}

export type RemoteCaller = 'operator' | 'reader'

const definePermission = (
  description: string,
  [server, agent, operator, reader, page, token]: readonly [
    AccessLevel,
    AccessLevel,
    AccessLevel,
    AccessLevel,
    AccessLevel,
    AccessLevel,
  ],
): Permission => ({ description, server, agent, operator, reader, page, token })

/**
 * The API permission table. The six values in each row apply to local users on a server, local users on an agent,
 * remote clients with an operator key, remote clients with a read-only key, the read-only dashboard, and anyone with
 * the network token.
 */
export const PERMISSIONS = {
  see: definePermission('view the status, history and metrics', ['yes', 'yes', 'yes', 'yes', 'yes', 'no']),
  read: definePermission(
    'read logs, events, settings, support archives, traffic, app health and volume lists, without secrets',
    ['yes', 'yes', 'yes', 'yes', 'no', 'no'],
  ),
  command: definePermission('run commands that change the cluster', [
    'yes',
    'signed',
    'signed',
    'no',
    'no',
    'no',
  ]),
  others: definePermission(
    'read what `muster run --all` printed on other machines, prepare their factory reset, and cancel their drain',
    ['yes', 'no', 'yes', 'no', 'no', 'no'],
  ),
  compare: definePermission('compare the cloud-config of other machines with a new one', [
    'yes',
    'no',
    'yes',
    'no',
    'no',
    'no',
  ]),
  prepare: definePermission('read all settings, upload images and manifests, and plan a recovery', [
    'yes',
    'yes',
    'yes',
    'no',
    'no',
    'no',
  ]),
  datastore: definePermission(
    'get the administrator kubeconfig, make and list backups, restore and move volumes',
    ['yes', 'no', 'yes', 'no', 'no', 'no'],
  ),
  kubernetes: definePermission(
    'use Kubernetes with a short-lived certificate (read-only keys get a limited `view` role)',
    ['no', 'no', 'yes', 'yes', 'no', 'no'],
  ),
  forward: definePermission('forward a port to a machine or Service', ['no', 'no', 'yes', 'no', 'no', 'no']),
  power: definePermission('power off the cluster', ['yes', 'no', 'yes', 'no', 'no', 'no']),
  token: definePermission('get the network token, which lets a machine join as an agent', [
    'yes',
    'yes',
    'yes',
    'no',
    'no',
    'yes',
  ]),
  act: definePermission('run a local command under the disruption lock (`muster run`)', [
    'yes',
    'signed',
    'no',
    'no',
    'no',
    'no',
  ]),
  machine: definePermission('adopt or reset the local machine, and use its files', [
    'yes',
    'yes',
    'no',
    'no',
    'no',
    'no',
  ]),
}
export type PermissionName = keyof typeof PERMISSIONS

export interface AccessDenied extends Explanation {
  readonly code: string
}

/** Returns why a remote client may not use a route, or null if it may. */
export function remoteAccessDenial(
  caller: RemoteCaller,
  route: { readonly permission: PermissionName },
): AccessDenied | null {
  const permission = PERMISSIONS[route.permission]
  if (permission[caller] !== 'no') return null

  const isForOperators = permission.operator !== 'no'
  return {
    code: 'MUSTER_E_API_RIGHT',
    message: isForOperators
      ? 'you cannot do this with a read-only key'
      : 'this request concerns only one machine, and is not available through remote access',
    hint: isForOperators
      ? 'use an operator’s key: pass it to `muster context add`'
      : 'log in to that machine, and run the command there',
  }
}

/** Whether a request lacks the operator signature that its route requires. It does not verify a signature. */
export const isMissingSignature = (
  caller: RemoteCaller,
  route: { readonly permission: PermissionName },
  request: unknown,
): boolean =>
  PERMISSIONS[route.permission][caller] === 'signed' &&
  !(request instanceof Object && 'operator' in request && request.operator)

export const UNSIGNED_COMMAND: AccessDenied = {
  code: 'MUSTER_E_API_UNSIGNED',
  message: 'no operator signed this command, and remote commands must be signed',
  hint: 'use `muster --cluster`, which signs commands with your operator key',
}

export const LOCAL_FILE_DENIED: AccessDenied = {
  code: 'MUSTER_E_API_RIGHT',
  message: 'the image source is a file on a cluster member, and remote commands cannot read a member’s files',
  hint: 'use a URL or a registry, or log in to the machine that has the file; to upload a file from this computer, pass its plain path to `muster upgrade FILE`',
}
