/**
 * Implements the routes declared in routes.ts. `allRoutes` serves the full API, and limits remote clients to what their
 * key permits. `openRoutes` serves the unauthenticated subset, which has no secrets and no commands.
 */

import { BASE_FORMAT_LEVEL, FIRST_LEVEL, OLDEST_RELEASE } from '../../core/base/levels.ts'
import { mapTexts, plainText } from '../../core/base/redact.ts'
import { settingsAtLevel } from '../../core/old-formats/settings.ts'
import { acceptedAnswer } from '../../core/plan/commands.ts'
import { CANCEL_DRAIN_CALL } from '../departure/drain-call.ts'
import {
  COMMAND_OUTPUT_CALL,
  LOGS_CALL,
  MACHINE_FILE_CALL,
  queryVolumes,
  SUPPORT_CALL,
} from '../observe/diagnostic-calls.ts'
import { METRICS_CONTENT_TYPE } from '../observe/metrics/metrics.ts'
import { logStream } from './log-stream.ts'
import { LOCAL_FILE_DENIED, type RemoteCaller, remoteAccessDenial } from './remote-access.ts'
import type { ErrorDocument, Route } from './route.ts'
import { COMMAND_ROUTES, ROUTES } from './routes.ts'
import {
  bindRoutes,
  createRouter,
  errorResponse,
  type Handlers,
  jsonLines,
  NOT_FOUND,
  type RouteMiddleware,
  type Routes,
  serveRoute,
} from './routing.ts'
import type { DaemonParts } from './view.ts'

/** The handlers of the API routes that are implemented by the daemon instead of in this file. */
export type DaemonHandlers = Omit<Handlers<typeof ROUTES>, keyof ReturnType<typeof createBuiltinHandlers>>

export interface RouteOptions {
  readonly view: DaemonView
  /** Receives unexpected handler errors. The client gets only a generic internal error. */
  readonly onFailure?: (error: unknown) => void
}

export type OpenView = Pick<DaemonParts, 'status' | 'history' | 'metrics'>

export function openRoutes(
  { view, onFailure }: Omit<RouteOptions, 'view'> & { readonly view: OpenView },
  ...guards: readonly RouteMiddleware[]
): Routes {
  const routes = createRouter(onFailure, ...guards)
  const { status, history, metrics } = ROUTES
  for (const route of bindRoutes({ status, history, metrics }, createPublicHandlers(view))) {
    serveRoute(routes, route)
  }
  return routes
}

/** @param caller the remote client's role, or null for the local Unix socket */
export function allRoutes({ view, onFailure }: RouteOptions, caller: RemoteCaller | null = null): Routes {
  const builtinHandlers = createBuiltinHandlers(view)
  const boundRoutes = [
    ...Object.entries(ROUTES).flatMap(([name, route]) =>
      // Use this file's handler for the route if there is one, and otherwise the daemon's. The cast is safe, because
      // the type `DaemonHandlers` makes the daemon implement all remaining routes.
      bindRoutes({ [name]: route as Route }, (name in builtinHandlers ? builtinHandlers : view) as never),
    ),
    ...COMMAND_ROUTES.flatMap((order) =>
      bindRoutes({ order }, { order: ({ command, ...issuer }) => view.order(command, issuer) }),
    ),
    ...view.featureRoutes(),
  ]

  const routes = createRouter(onFailure, async ({ req: { method, path } }, next) => {
    const route = boundRoutes.find((candidate) => candidate.method === method && candidate.path === path)
    if (caller !== null && route === undefined) return errorResponse(403, NOT_FOUND)
    const denial = caller && route && remoteAccessDenial(caller, route)
    return denial ? errorResponse(403, denial) : await next()
  })

  for (const route of boundRoutes) serveRoute(routes, route, caller)
  return routes
}

const apiVersion = 'muster/v1'

const createPublicHandlers = (view: OpenView) =>
  ({
    status: () => mapTexts(view.status(), plainText),
    history: () => ({ apiVersion, history: mapTexts(view.history(), plainText) }),
    metrics: async () =>
      new Response(await view.metrics(), { headers: { 'content-type': METRICS_CONTENT_TYPE } }),
  }) satisfies Partial<Handlers<typeof ROUTES>>

const createBuiltinHandlers = (view: DaemonParts) =>
  ({
    ...createPublicHandlers(view),
    logs: ({ node, of, age, lines, follow }, signal) =>
      jsonLines(view.askPeer(node, LOGS_CALL, { of, ageMs: age, lines, follow: follow === '1' }, signal)),
    support: ({ node }, signal) => jsonLines(view.askPeer(node, SUPPORT_CALL, {}, signal)),
    guardedCommandOutput: ({ node }, signal) =>
      jsonLines(view.askPeer(node, COMMAND_OUTPUT_CALL, {}, signal)),
    cancelDrain: ({ node }, signal) => jsonLines(view.askPeer(node, CANCEL_DRAIN_CALL, {}, signal)),
    machineFile: ({ node }, signal) => jsonLines(view.askPeer(node, MACHINE_FILE_CALL, {}, signal)),
    events: () => logStream(view),
    traffic: async () => ({ apiVersion, traffic: await view.traffic() }),
    health: () => view.health(),
    volumes: async () => ({
      apiVersion,
      volumes: await queryVolumes({ status: () => view.status(), ask: (...args) => view.askPeer(...args) }),
    }),
    settings({ level }) {
      // A command asks for its own highest level. Scripts name none, and get the first level.
      if (level > FIRST_LEVEL && level < BASE_FORMAT_LEVEL) return errorResponse(400, OLD_COMMAND_ERROR)

      const planSettings = view.settings()
      if (planSettings === null) return errorResponse(404, NO_PLAN_ERROR)

      const { index, settings, before: k3s } = planSettings
      // Convert the previous settings to the requested format level too.
      const before = k3s && settingsAtLevel(level, { ...settings, k3s }).k3s
      return { apiVersion, index, settings: settingsAtLevel(level, settings), before }
    },
    networkToken: () => ({ apiVersion, ...view.networkToken() }),
    image: (imageRequest, signal, isLocal) =>
      !isLocal && /^(ocifile|ocidir|dir|file):/.test(imageRequest.source)
        ? errorResponse(403, LOCAL_FILE_DENIED)
        : view.image(imageRequest, signal),
    imageProgress: async ({ source }) => ({ step: await view.imageProgress(source) }),
    checkImageSize: (image) => view.checkImageSize(image),
    imageWarnings: async (target) => ({ warnings: await view.imageWarnings(target) }),
    recover: ({ era, operator }) => view.recover(era, operator),
    cancelGuardedCommand({ attempt: lockId }) {
      view.cancelGuardedCommand(lockId)
      return acceptedAnswer('heard')
    },
    endGuardedCommand({ process, code }) {
      view.endGuardedCommand(process, code)
      return acceptedAnswer('heard')
    },
  }) satisfies Partial<Handlers<typeof ROUTES>>

const OLD_COMMAND_ERROR = {
  code: 'MUSTER_E_OLDER',
  message: `this \`muster\` command is older than ${OLDEST_RELEASE}, and cannot manage the cluster`,
  hint: 'update muster on the computer that runs the command',
}

const NO_PLAN_ERROR: ErrorDocument['error'] = {
  code: 'MUSTER_E_API_NO_PLAN',
  message: 'this node is not in a cluster yet',
  hint: '`muster status` shows what this node is waiting for',
}

export type DaemonView = DaemonParts & DaemonHandlers
