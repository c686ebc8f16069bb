/**
 * Implements the API client, for the local daemon's socket (`connectToDaemon`) or any other transport
 * (`createDaemonClient`).
 */

import type { Digest } from '../../core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../core/base/levels.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import type { Command } from '../../core/plan/commands.ts'
import { withReleaseCheck } from './release-check.ts'
import type { ApiIssuer, DepartureOptions } from './request-schemas.ts'
import type { RouteTable } from './route.ts'
import { commandRoute, ROUTES } from './routes.ts'
import { createStatusClient } from './status-client.ts'
import {
  buildApiRequest,
  createSocketTransport,
  type DaemonTransport,
  type RouteMethods,
  routeMethods,
  sendApiRequest,
} from './transport.ts'

/** Methods throw NoDaemonError if the daemon is unreachable, and DaemonApiError on an error or invalid response. */
export type DaemonClient = ReturnType<typeof createDaemonClient>

export const connectToDaemon = (socketPath: string): DaemonClient =>
  createDaemonClient(withReleaseCheck(createSocketTransport(socketPath)))

export function createDaemonClient(transport: DaemonTransport) {
  const routes = <Table extends RouteTable>(table: Table): RouteMethods<Table> =>
    routeMethods(transport, table)

  const methods = routes(ROUTES)
  return {
    ...methods,
    ...createStatusClient(transport),
    /** Returns the client methods for a feature's routes. */
    routes,
    settings: () => methods.settings({ level: MAX_FORMAT_LEVEL }),
    recover: (generationId: Digest, operator: ClusterGeneration['operator']) =>
      methods.recover({ era: generationId, operator: withBase64Signature(operator) }),
    /** Submits a cluster command. `verb` is the command's name. */
    order(
      { verb, ...commandFields }: Command,
      { who, why, operator, once, basis, listsSettings, allowUnchecked, acceptDataLoss, drain }: ApiIssuer,
    ) {
      const route = commandRoute(verb)
      const body = {
        ...commandFields,
        who,
        why,
        operator: withBase64Signature(operator),
        once: once ?? null,
        basis,
        listsSettings,
        allowUnchecked,
        acceptDataLoss,
        drain,
      }
      return sendApiRequest(transport, buildApiRequest(route, body), route.answer)
    },
    reset: ({ acceptDataLoss, drain, allowUnchecked }: DepartureOptions = {}) =>
      methods.reset({ drain, allowUnchecked, acceptDataLoss }),
  }
}

const withBase64Signature = <Signed extends { readonly signature: Uint8Array }>(signed: Signed | null) =>
  signed && {
    ...(signed as Omit<Signed, 'signature'>),
    signature: Buffer.from(signed.signature).toString('base64'),
  }
