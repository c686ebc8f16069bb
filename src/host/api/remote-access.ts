/**
 * Who may do what; docs/security.md shows the table. It holds for requests from elsewhere (allRoutes). Who may command
 * the cluster is decided in core/plan/command-authority.ts, also for the daemon's own socket.
 */
import type { Route } from './route.ts'

/** `signed`: each command needs an operator's signature. */
type Right = 'yes' | 'signed' | 'no'

interface Permission {
  /** After "may …". */
  readonly what: string
  /** Root and the group `muster`. */
  readonly server: Right
  readonly agent: Right
  /** With a key, from elsewhere. */
  readonly operator: Right
  readonly reader: Right
  readonly page: Right
  readonly token: Right
}

export type RemoteCaller = 'operator' | 'reader'

const may = (
  what: string,
  [server, agent, operator, reader, page, token]: readonly [Right, Right, Right, Right, Right, Right],
): Permission => ({ what, server, agent, operator, reader, page, token })

/** Each route names one of these. The columns are: server, agent, operator, reader, page, token. */
export const PERMISSIONS = {
  see: may('see status, history and figures', ['yes', 'yes', 'yes', 'yes', 'yes', 'no']),
  read: may('read logs, events, support archives, traffic and health by machine, without secrets', [
    'yes',
    'yes',
    'yes',
    'yes',
    'no',
    'no',
  ]),
  command: may('command the cluster', ['yes', 'signed', 'signed', 'no', 'no', 'no']),
  others: may('read what `muster run --all` printed on other machines, and prepare their factory reset', [
    'yes',
    'no',
    'yes',
    'no',
    'no',
    'no',
  ]),
  compare: may('compare the cloud-config of other machines with a new one', [
    'yes',
    'no',
    'yes',
    'no',
    'no',
    'no',
  ]),
  prepare: may(
    'read and upload what a command needs: all settings, images, manifests, which servers survived',
    ['yes', 'yes', 'yes', 'no', 'no', 'no'],
  ),
  datastore: may('get the kubeconfig, make and list backups, restore and move volumes', [
    'yes',
    'no',
    'yes',
    'no',
    'no',
    'no',
  ]),
  power: may('power off the cluster', ['yes', 'no', 'yes', 'no', 'no', 'no']),
  token: may('get the token, and with it let a machine join as an agent', [
    'yes',
    'yes',
    'yes',
    'no',
    'no',
    'yes',
  ]),
  act: may('run a command there while the others can do without the machine (`muster run`)', [
    'yes',
    'signed',
    'no',
    'no',
    'no',
    'no',
  ]),
  machine: may('do what concerns only that machine: adopt, reset, use its files', [
    'yes',
    'yes',
    'no',
    'no',
    'no',
    'no',
  ]),
}
export type PermissionName = keyof typeof PERMISSIONS

export interface AccessDenied {
  readonly code: string
  readonly message: string
  readonly hint: string
}

/** Returns null if the key permits the request. What is no route is denied. */
export function whyRemoteDenied(holder: RemoteCaller, route: Route | undefined): AccessDenied | null {
  const line = route && PERMISSIONS[route.may]
  if (line !== undefined && line[holder] !== 'no') return null
  const isForOperators = line !== undefined && line.operator !== 'no'
  return {
    code: 'MUSTER_E_API_RIGHT',
    message: isForOperators
      ? 'you cannot do this with a reader’s key, which only shows the status, logs and events'
      : 'this concerns only one machine, and cannot be done from elsewhere',
    hint: isForOperators
      ? 'use an operator’s key: add the cluster with it by `muster context add`'
      : 'log in to that machine, and run the command there',
  }
}

/** Tells whether a request lacks the signature that its route needs. The core checks the signature itself. */
export const isUnsigned = (holder: RemoteCaller, route: Route, request: unknown): boolean =>
  PERMISSIONS[route.may][holder] === 'signed' &&
  !(request instanceof Object && 'operator' in request && request.operator)

export const UNSIGNED_COMMAND: AccessDenied = {
  code: 'MUSTER_E_API_UNSIGNED',
  message: 'no operator signed this command, and commands from elsewhere must be signed',
  hint: 'use `muster --cluster`, which signs it',
}

export const FILES_OF_MACHINE: AccessDenied = {
  code: 'MUSTER_E_API_RIGHT',
  message:
    'this names a file on the machine that was asked, and commands from elsewhere cannot use files there',
  hint: 'give an address or a registry instead, or log in to the machine that has the file; `muster upgrade FILE`, with a plain path, sends one of this computer',
}
