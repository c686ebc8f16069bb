/**
 * Answers the routes of routes.ts. `allRoutes` is the whole API, and for people elsewhere what their keys
 * permit (remote-access.ts). `openRoutes` is for whoever reaches an address: no secrets, no commands.
 */

import { isAbsolute } from 'node:path'
import { Readable } from 'node:stream'
import { pipe } from 'it-pipe'
import type { NodeId } from '../../core/base/ids.ts'
import { mapTexts, plainText } from '../../core/base/redact.ts'
import { parseToken } from '../../core/base/token.ts'
import { fileNameSchema } from '../../core/kubernetes/settings.ts'
import { settingsAt } from '../../core/old-formats/settings.ts'
import { yes } from '../../core/plan/commands.ts'
import { backupAnswer, backupDocumentOf } from '../../features/backups/backup-answers.ts'
import { nodeNamed } from '../net/rpc/peers.ts'
import { type InquiryQuestion, PeerCallError } from '../net/rpc/protocol.ts'
import { askVolumes } from '../observe/health/ask-servers.ts'
import { METRICS_CONTENT_TYPE } from '../observe/metrics/metrics.ts'
import type { ErrorDocument } from './answer-schemas.ts'
import { logStream } from './log-stream.ts'
import { FILES_OF_MACHINE, type RemoteCaller, whyRemoteDenied } from './remote-access.ts'
import { type AnswerOf, ORDER_ROUTES, type RequestOf, ROUTES, type RouteName } from './routes.ts'
import {
  errorResponse,
  type Handlers,
  newRoutes,
  type RouteMiddleware,
  type Routes,
  serve,
} from './routing.ts'
import type { DaemonParts, DaemonView } from './view.ts'

/** The daemon itself is the handler of each route that has none in this file. */
export type DaemonHandlers = Omit<Handlers, keyof ReturnType<typeof handlersOver>>

export interface RouteOptions {
  readonly view: DaemonView
  /** The client sees only that they are internal. */
  readonly onFailure?: (error: unknown) => void
}

export type OpenView = Pick<DaemonParts, 'status' | 'history' | 'metrics'>

export function openRoutes(
  { view, onFailure }: Omit<RouteOptions, 'view'> & { readonly view: OpenView },
  ...guards: readonly RouteMiddleware[]
): Routes {
  const routes = newRoutes(onFailure, ...guards)
  for (const [name, handler] of Object.entries(openHandlers(view)))
    serve<unknown>(routes, ROUTES[name as RouteName], handler)
  return routes
}

/** @param holder null on the local socket */
export function allRoutes({ view, onFailure }: RouteOptions, holder: RemoteCaller | null = null): Routes {
  const routes = newRoutes(onFailure, async ({ req: { method, path } }, next) => {
    const fault = holder && whyRemoteDenied(holder, method, path)
    return fault ? errorResponse(403, fault) : await next()
  })
  const own = handlersOver(view, holder === null)
  for (const name of Object.keys(ROUTES) as RouteName[]) {
    const owner: object = name in own ? own : view
    // `Handlers` has made sure that the method of this name takes this route's request.
    const handlers = owner as Record<RouteName, (request: unknown, signal: AbortSignal) => object>
    serve<unknown>(routes, ROUTES[name], (request, signal) => handlers[name](request, signal), holder)
  }
  for (const route of ORDER_ROUTES)
    serve(routes, route, ({ command, ...by }) => view.order(command, by), holder)
  return routes
}

const apiVersion = 'muster/v1'

const openHandlers = (view: OpenView) =>
  ({
    status: () => mapTexts(view.status(), plainText),
    history: () => ({ apiVersion, history: mapTexts(view.history(), plainText) }),
    metrics: async () =>
      new Response(await view.metrics(), { headers: { 'content-type': METRICS_CONTENT_TYPE } }),
  }) satisfies Partial<Handlers>

/** @param isHere the client may name files of this machine */
const handlersOver = (view: DaemonParts, isHere: boolean) =>
  ({
    ...openHandlers(view),
    logs: ({ node, of, age, lines, follow }, signal) =>
      inquire(view, node, { about: 'logs', of, ageMs: age, lines, follow: follow === '1' }, signal),
    notices: ({ node, follow, apps }, signal) =>
      inquire(view, node, { about: 'events', follow: follow === '1', apps: apps === '1' }, signal),
    support: ({ node }, signal) => inquire(view, node, { about: 'support' }, signal),
    guardedCommandOutput: ({ node }, signal) => inquire(view, node, { about: 'errand-output' }, signal),
    machineFile: ({ node }, signal) => inquire(view, node, { about: 'machine-file' }, signal),
    prepareReset: (wanted, signal) => preparedReset(view, wanted, signal),
    events: () => logStream(view),
    traffic: async () => ({ apiVersion, traffic: await view.traffic() }),
    health: () => view.health(),
    volumes: async () => ({
      apiVersion,
      volumes: await askVolumes({ status: () => view.status(), ask: (...asked) => view.inquire(...asked) }),
    }),
    apps: async ({ objects, check }) => ({ apiVersion, apps: await view.apps(objects === '1', check) }),
    applyAgain: async (app) => ({ hasBegun: await view.applyAgain(app) }),
    hasLeftovers: async ({ app }) => ({
      apiVersion,
      hasLeftovers: fileNameSchema.safeParse(app).success && (await view.hasLeftovers(app)),
    }),
    settings({ level }) {
      const known = view.settings()
      if (known === null) return errorResponse(404, NO_PLAN)
      const { index, settings, before: k3s } = known
      const before = k3s && settingsAt(level, { ...settings, k3s }).k3s
      return { apiVersion, index, settings: settingsAt(level, settings), before }
    },
    networkToken: () => ({ apiVersion, ...view.networkToken() }),
    image: (wanted, signal) =>
      !isHere && /^(ocifile|ocidir|dir|file):/.test(wanted.source)
        ? errorResponse(403, FILES_OF_MACHINE)
        : view.image(wanted, signal),
    async backups() {
      const { backups, silent } = await view.backups.list()
      return { apiVersion, backups: backups.map(backupDocumentOf), silent }
    },
    saveBackup: ({ name }) => backupAnswer(() => view.backups.save(name)),
    openBackup: ({ from, token }) =>
      !isHere && isAbsolute(from)
        ? { ok: false, message: FILES_OF_MACHINE.message, hint: FILES_OF_MACHINE.hint }
        : backupAnswer(async () => ({
            ...(await view.backups.open(from, token === null ? null : parseToken(token))),
            places: [],
            missing: [],
          })),
    recover: ({ era, operator }) => view.recover(era, operator),
    shutdown(request) {
      const begun = view.beginShutdown(request)
      return 'ok' in begun
        ? errorResponse(409, { code: 'MUSTER_E_REFUSED', message: begun.message, hint: begun.hint ?? '' })
        : pipe(begun, lineByLine, Readable.from)
    },
    cancelGuardedCommand({ attempt }) {
      view.cancelGuardedCommand(attempt)
      return yes('heard')
    },
    endGuardedCommand({ process, code }) {
      view.endGuardedCommand(process, code)
      return yes('heard')
    },
  }) satisfies Partial<Handlers>

async function inquire(
  view: DaemonParts,
  node: string | null,
  question: InquiryQuestion,
  signal: AbortSignal,
): Promise<Readable | Response> {
  try {
    return pipe(await view.inquire(node, question, signal), lineByLine, Readable.from)
  } catch (error) {
    if (error instanceof PeerCallError) return errorResponse(409, error)
    throw error
  }
}

async function preparedReset(
  view: DaemonParts,
  { node, mark }: RequestOf<'prepareReset'>,
  signal: AbortSignal,
): Promise<AnswerOf<'prepareReset'>> {
  try {
    const { id, name } = nodeNamed(node, view.status().nodes)
    return await view.prepareResetOf({ id: id as NodeId, name }, mark, signal)
  } catch (error) {
    if (!(error instanceof PeerCallError)) throw error
    return { ok: false, message: error.message, hint: error.hint }
  }
}

async function* lineByLine(items: AsyncIterable<unknown>): AsyncGenerator<Buffer> {
  try {
    for await (const item of items) yield Buffer.from(`${JSON.stringify(item)}\n`)
  } catch (error) {
    if (!(error instanceof PeerCallError)) throw error
    const { code, message, hint } = error
    yield Buffer.from(`${JSON.stringify({ error: { code, message, hint } } satisfies ErrorDocument)}\n`)
  }
}

const NO_PLAN: ErrorDocument['error'] = {
  code: 'MUSTER_E_API_NO_PLAN',
  message: 'this node is not in a cluster yet',
  hint: '`muster status` says what it is waiting for',
}
