/**
 * Implements the API client, for the local daemon's socket (`connectToDaemon`) or any other transport
 * (`createDaemonClient`).
 */

import type { Digest } from '../../core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../core/base/levels.ts'
import type { ClusterGeneration } from '../../core/generations/generation.ts'
import { fromOldKubernetes, fromOldSettings } from '../../core/old-formats/settings.ts'
import type { Command } from '../../core/plan/commands.ts'
import { DaemonApiError } from './errors.ts'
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
  createDaemonClient(createSocketTransport(socketPath))

export function createDaemonClient(transport: DaemonTransport) {
  const routes = <Table extends RouteTable>(table: Table): RouteMethods<Table> =>
    routeMethods(transport, table)

  const methods = routes(ROUTES)
  return {
    ...methods,
    ...createStatusClient(transport),
    /** Returns the client methods for a feature's routes. */
    routes,
    async settings() {
      const { settings, before, ...otherFields } = await methods.settings({ level: MAX_FORMAT_LEVEL })
      // A 0.2.0 daemon returns the settings in its old format, so convert them. @until 15
      return {
        ...otherFields,
        settings: fromOldSettings(settings),
        before: before && fromOldKubernetes(before),
      }
    },
    recover: (generationId: Digest, operator: ClusterGeneration['operator']) =>
      methods.recover({ era: generationId, operator: withBase64Signature(operator) }),
    /** Submits a cluster command. `verb` is the command's name. */
    order(
      { verb, ...commandFields }: Command,
      { who, why, operator, once, basis, listsSettings, allowUnchecked, acceptDataLoss, drain }: ApiIssuer,
    ) {
      const route = commandRoute(verb)
      const body = { ...commandFields, who, why, operator: withBase64Signature(operator), once: once ?? null }
      return withNewerFields({ acceptDataLoss, drain, listsSettings, basis, allowUnchecked }, (fields) =>
        sendApiRequest(transport, buildApiRequest(route, { ...body, ...fields }), route.answer),
      )
    },
    reset: ({ acceptDataLoss, drain, allowUnchecked }: DepartureOptions = {}) =>
      withNewerFields({ acceptDataLoss, drain, allowUnchecked }, methods.reset),
  }
}

/**
 * Sends a request with optional fields, listed newest first. While an older daemon rejects the request, it is sent
 * again with one field less. Releases up to 0.9.0 reject `acceptDataLoss`, up to 0.8.0 also `drain`, up to 0.6.0 also
 * `listsSettings`, up to 0.4.0 also `basis`, and up to 0.3.0 also `allowUnchecked`.
 */
async function withNewerFields<T>(fields: object, send: (fields: object) => Promise<T>): Promise<T> {
  const setFields = Object.entries(fields).filter(([, value]) => value)

  try {
    return await send(Object.fromEntries(setFields))
  } catch (error) {
    if (setFields.length === 0 || !(error instanceof DaemonApiError) || error.code !== 'MUSTER_E_API_BODY') {
      throw error
    }
    return await withNewerFields(Object.fromEntries(setFields.slice(1)), send)
  }
}

const withBase64Signature = <Signed extends { readonly signature: Uint8Array }>(signed: Signed | null) =>
  signed && {
    ...(signed as Omit<Signed, 'signature'>),
    signature: Buffer.from(signed.signature).toString('base64'),
  }
