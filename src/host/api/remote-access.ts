/**
 * Who may do what; docs/security.md shows the table. It holds for requests from elsewhere (allRoutes). Who may command
 * the cluster is decided in core/plan/command-authority.ts, also for the daemon's own socket.
 */

/** `signed`: each command needs an operator's signature. */
type Right = 'yes' | 'signed' | 'no'

interface Permission {
  /** After "may …". */
  readonly what: string
  readonly routes: readonly string[]
  /** Root and the group `muster`. */
  readonly server: Right
  readonly agent: Right
  /** With a key, from elsewhere. */
  readonly operator: Right
  readonly reader: Right
  readonly page: Right
  readonly token: Right
}

export type KeyHolder = 'operator' | 'reader'

const ordered = (...verbs: string[]): string[] => verbs.map((verb) => `POST /v1/commands/${verb}`)

export const PERMISSIONS: readonly Permission[] = [
  {
    what: 'see status, history and figures',
    routes: ['GET /v1/status', 'GET /v1/history', 'GET /metrics'],
    ...{ server: 'yes', agent: 'yes', operator: 'yes', reader: 'yes', page: 'yes', token: 'no' },
  },
  {
    what: 'read logs, events, support archives, traffic and health by machine, without secrets',
    routes: [
      'GET /v1/logs',
      'GET /v1/notices',
      'GET /v1/support',
      'GET /v1/traffic',
      'GET /v1/health',
      'GET /v1/apps',
      'GET /v1/leftovers',
    ],
    ...{ server: 'yes', agent: 'yes', operator: 'yes', reader: 'yes', page: 'no', token: 'no' },
  },
  {
    what: 'command the cluster',
    routes: [
      ...ordered('approve', 'revoke', 'remove', 'replace', 'promote', 'demote', 'act-break', 'config'),
      ...ordered('rotate', 'restore', 'upgrade', 'rollout', 'run-all', 'manifest'),
      'POST /v1/recover',
    ],
    ...{ server: 'yes', agent: 'signed', operator: 'signed', reader: 'no', page: 'no', token: 'no' },
  },
  {
    what: 'read and upload what a command needs: all settings, images, manifests, which servers survived',
    routes: ['GET /v1/settings', 'POST /v1/images', 'POST /v1/manifests', 'POST /v1/survey'],
    ...{ server: 'yes', agent: 'yes', operator: 'yes', reader: 'no', page: 'no', token: 'no' },
  },
  {
    what: 'get the kubeconfig, make and list backups',
    routes: ['GET /v1/kubeconfig', 'GET /v1/backups', 'POST /v1/backups', 'POST /v1/backups/open'],
    ...{ server: 'yes', agent: 'no', operator: 'yes', reader: 'no', page: 'no', token: 'no' },
  },
  {
    what: 'get the token, and with it let a machine join as an agent',
    routes: ['GET /v1/token'],
    ...{ server: 'yes', agent: 'yes', operator: 'yes', reader: 'no', page: 'no', token: 'yes' },
  },
  {
    what: 'run a command there while the others can do without the machine (`muster act run`)',
    routes: [
      ...ordered('act-run'),
      ...['POST /v1/errand/begin', 'POST /v1/errand/cancel', 'POST /v1/errand/over'],
    ],
    ...{ server: 'yes', agent: 'signed', operator: 'no', reader: 'no', page: 'no', token: 'no' },
  },
  {
    what: 'do what concerns only that machine: adopt, reset, use its files',
    routes: [
      ...ordered('adopt', 'reset'),
      ...['POST /v1/bundles', 'POST /v1/bundles/file', 'POST /v1/files', 'GET /v1/events'],
      'POST /v1/notices/test',
    ],
    ...{ server: 'yes', agent: 'yes', operator: 'no', reader: 'no', page: 'no', token: 'no' },
  },
]

const BY_ROUTE: ReadonlyMap<string, Permission> = new Map(
  PERMISSIONS.flatMap((line) => line.routes.map((route) => [route, line] as const)),
)

export interface AccessDenied {
  readonly code: string
  readonly message: string
  readonly hint: string
}

/** Null if it does. Routes missing in the table are denied. */
export function whyRemoteDenied(holder: KeyHolder, method: string, path: string): AccessDenied | null {
  const line = BY_ROUTE.get(`${method} ${path}`)
  if (line !== undefined && line[holder] !== 'no') return null
  const isForOperators = line !== undefined && line.operator !== 'no'
  return {
    code: 'MUSTER_E_API_RIGHT',
    message: isForOperators
      ? `you cannot ${line.what} with a reader’s key`
      : 'this concerns only one machine, and cannot be done from elsewhere',
    hint: isForOperators
      ? 'use an operator’s key: add the cluster with it by `muster context add`'
      : 'log in to that machine, and run the command there',
  }
}

export const UNSIGNED_COMMAND: AccessDenied = {
  code: 'MUSTER_E_API_UNSIGNED',
  message: 'no operator signed this command, and commands from elsewhere must be signed',
  hint: 'use `muster --cluster`, which signs it',
}

export const FILES_OF_MACHINE: AccessDenied = {
  code: 'MUSTER_E_API_RIGHT',
  message:
    'this names a file on the machine that was asked, and commands from elsewhere cannot use files there',
  hint: 'give an address or a registry instead, or log in to the machine that has the file',
}
