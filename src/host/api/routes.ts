/**
 * What the daemon answers by HTTP. `allRoutes` is the whole API, and for people elsewhere what their keys
 * permit (remote-access.ts). `openRoutes` is for whoever reaches an address: no secrets, no commands.
 *
 *     GET  /v1/status           the status document (status/status.ts)
 *     GET  /v1/history          {apiVersion, history: […]}, oldest first
 *     GET  /v1/events           the daemon's log, one JSON document per line, until the client leaves
 *     GET  /v1/logs, /v1/notices, /v1/support   of any machine (inquiry-routes.ts)
 *     POST /v1/notices/test     sends a test event to this machine's webhook
 *     GET  /metrics             Prometheus' text format
 *     GET  /v1/traffic          {apiVersion, traffic: [{id, handshakeS, receivedBytes, sentBytes}]}
 *     GET  /v1/health           machines and apps (status/health.ts)
 *     GET  /v1/apps             {apiVersion, apps}: what became of each manifest (apps/app-report.ts);
 *                               with ?objects=1 also the kinds and names of its objects
 *     GET  /v1/leftovers?app=   {apiVersion, hasLeftovers}: whether Kubernetes has objects of a former app
 *     GET  /v1/settings         {apiVersion, index, settings}: the plan's; 404 before there is one
 *     GET  /v1/token            {generation, token}, a secret; token is null before the first rotation
 *     GET  /v1/kubeconfig       {ok: true, kubeconfig}, a secret; ?address=lan|mesh|vip|NAME
 *     POST /v1/images           {source, architectures, signature}: prepares an image for a rollout
 *                               → {ok: true, version, images}
 *     POST /v1/bundles          {path}: stores a bundle for all machines, in minutes → {ok: true, bundle}
 *     POST /v1/bundles/file     {name, sha256}: gets a file of some machine's bundle, in minutes
 *                               → {ok: true, path}
 *     POST /v1/files            {path}: stores a file for all machines → {ok: true, sha256}
 *     POST /v1/manifests        {name, text}: stores what Kubernetes is to apply, once the plan names its
 *                               checksum → {ok: true, sha256}
 *     POST /v1/commands/<verb>  adopt, reset (body {}) for this machine; for the cluster the verbs and
 *                               arguments of plan/commands.ts, with who, why,
 *                               operator ({operator, index, signature}), and
 *                               once ({name, index}: repeated, on any server, it is carried out once)
 *                               → {ok, message, hint, later}
 *     GET, POST /v1/backups     backup-routes.ts
 *     POST /v1/errand/begin     {attempt, process, reboots}: a command here waits to begin under an act
 *     POST /v1/errand/cancel    {attempt}: the command is not wanted any more
 *     POST /v1/errand/over      {process, code}: the command ended → {ok, message, hint}
 *     POST /v1/survey           {who, why, from}: who survives, and which era could begin (eras/survey.ts)
 *     POST /v1/recover          {era, operator: {operator, signature} | null}: a person agrees to that era;
 *                               answers like a command
 *
 * An answer with `ok: false` has status 409. Every other failure is {error: {code, message, hint}}.
 */

import { mapTexts, plainText } from '../../core/base/redact.ts'
import { type CommandAnswer, commandSchema, yes } from '../../core/plan/commands.ts'
import { appNameSchema } from '../observe/apps/app-report.ts'
import { METRICS_CONTENT_TYPE } from '../observe/metrics/metrics.ts'
import type { ErrorDocument } from './answer-schemas.ts'
import { addBackupRoutes } from './backup-routes.ts'
import { addInquiryRoutes } from './inquiry-routes.ts'
import { logStream } from './log-stream.ts'
import { FILES_OF_MACHINE, type KeyHolder, UNSIGNED_COMMAND, whyRemoteDenied } from './remote-access.ts'
import {
  bundleWantedSchema,
  eraSignatureOf,
  errandBeginSchema,
  errandCancelSchema,
  errandOverSchema,
  fileWantedSchema,
  imageWantedSchema,
  machineBodySchema,
  manifestTextSchema,
  ORDER_VERBS,
  orderBodySchema,
  recoverBodySchema,
  signedOf,
  surveyBodySchema,
} from './request-schemas.ts'
import {
  badBody,
  errorResponse,
  json,
  ndjsonResponse,
  newRoutes,
  post,
  type RouteMiddleware,
  type Routes,
} from './routing.ts'
import { type DaemonView, MACHINE_COMMANDS } from './view.ts'

export interface RouteOptions {
  readonly view: DaemonView
  /** The client sees only that they are internal. */
  readonly onFailure?: (error: unknown) => void
}

export type OpenView = Pick<DaemonView, 'status' | 'history' | 'metrics'>

export function openRoutes(
  { view, onFailure = () => undefined }: Omit<RouteOptions, 'view'> & { readonly view: OpenView },
  ...guards: readonly RouteMiddleware[]
): Routes {
  const routes = newRoutes(onFailure, ...guards)
  routes.get('/v1/status', () => json(mapTexts(view.status(), plainText)))
  routes.get('/v1/history', () =>
    json({ apiVersion: 'muster/v1', history: mapTexts(view.history(), plainText) }),
  )
  routes.get('/metrics', async (asked) =>
    asked.body(await view.metrics(), 200, { 'content-type': METRICS_CONTENT_TYPE }),
  )
  return routes
}

/** @param holder null on the local socket */
export function allRoutes(options: RouteOptions, holder: KeyHolder | null = null): Routes {
  const { view } = options
  const routes = openRoutes(options, async ({ req: { method, path } }, next) => {
    const fault = holder && whyRemoteDenied(holder, method, path)
    return fault ? errorResponse(403, fault) : await next()
  })
  routes.get('/v1/events', (asked) => ndjsonResponse(asked, logStream(view)))
  routes.get('/v1/traffic', async () => json({ apiVersion: 'muster/v1', traffic: await view.traffic() }))
  routes.get('/v1/health', async () => json(await view.health()))
  routes.get('/v1/apps', async ({ req }) =>
    json({ apiVersion: 'muster/v1', apps: await view.apps(req.query('objects') === '1') }),
  )
  routes.get('/v1/leftovers', async ({ req }) => {
    const name = appNameSchema.safeParse(req.query('app'))
    return json({
      apiVersion: 'muster/v1',
      hasLeftovers: name.success && (await view.hasLeftovers(name.data)),
    })
  })
  routes.get('/v1/settings', () => {
    const settings = view.settings()
    return settings === null ? errorResponse(404, noPlan) : json({ apiVersion: 'muster/v1', ...settings })
  })
  routes.get('/v1/token', () => json({ apiVersion: 'muster/v1', ...view.networkToken() }, 200, SECRET))
  routes.get('/v1/kubeconfig', async ({ req }) => {
    const answer = await view.kubeconfig(req.query('address') ?? 'lan')
    return json(answer, answer.ok ? 200 : 409, SECRET)
  })
  post(routes, '/v1/images', imageWantedSchema, async (wanted, { req }) => {
    if (holder !== null && /^(ocifile|ocidir|dir|file):/.test(wanted.source))
      return errorResponse(403, FILES_OF_MACHINE)
    return answered(await view.image(wanted, req.raw.signal))
  })
  post(routes, '/v1/bundles', bundleWantedSchema, async ({ path }, { req }) =>
    answered(await view.bundles.load(path, req.raw.signal)),
  )
  post(routes, '/v1/bundles/file', fileWantedSchema, async (wanted, { req }) =>
    answered(await view.bundles.get(wanted, req.raw.signal)),
  )
  post(routes, '/v1/files', bundleWantedSchema, async ({ path }) => answered(await view.takeFile(path)))
  post(routes, '/v1/manifests', manifestTextSchema, async (text) => answered(await view.takeManifest(text)), {
    bytesMax: MANIFEST_BODY_MAX,
  })
  for (const kind of MACHINE_COMMANDS) {
    post(routes, `/v1/commands/${kind}`, machineBodySchema, async () => heard(await view.command({ kind })))
  }
  for (const verb of ORDER_VERBS) {
    post(routes, `/v1/commands/${verb}`, orderBodySchema, async (body) => {
      const { who, why, operator, once, ...rest } = body
      const command = commandSchema.safeParse({ ...rest, verb })
      if (!command.success) return errorResponse(400, badBody(command.error))
      if (holder !== null && operator === null) return errorResponse(403, UNSIGNED_COMMAND)
      const by = { who, why, operator: signedOf(operator), ...(once && { once }) }
      return heard(await view.order(command.data, by))
    })
  }
  post(routes, '/v1/errand/begin', errandBeginSchema, async (errand) => heard(await view.beginErrand(errand)))
  post(routes, '/v1/errand/cancel', errandCancelSchema, ({ attempt }) => {
    view.cancelErrand(attempt)
    return heard(HEARD)
  })
  post(routes, '/v1/errand/over', errandOverSchema, ({ process, code }) => {
    view.endErrand(process, code)
    return heard(HEARD)
  })
  post(routes, '/v1/survey', surveyBodySchema, async ({ from, who, why }) =>
    json(await view.survey(from, { who, why })),
  )
  post(routes, '/v1/recover', recoverBodySchema, async ({ era, operator }) => {
    if (holder !== null && operator === null) return errorResponse(403, UNSIGNED_COMMAND)
    return heard(await view.recover(era, eraSignatureOf(operator)))
  })
  post(routes, '/v1/notices/test', machineBodySchema, async () => heard(await view.testEvent()))
  addBackupRoutes(routes, view.backups, holder === null)
  addInquiryRoutes(routes, view)
  return routes
}

/** 8 MiB of text, whose line ends take two characters in JSON. */
const MANIFEST_BODY_MAX = 10 * 1024 ** 2

const SECRET = { 'cache-control': 'no-store' }

const answered = (answer: { readonly ok: boolean }): Response => json(answer, answer.ok ? 200 : 409)

const heard = ({ ok, message, hint, later }: CommandAnswer): Response =>
  json({ ok, message, hint, later } satisfies CommandAnswer, ok ? 200 : 409)

const HEARD = yes('heard')

const noPlan: ErrorDocument['error'] = {
  code: 'MUSTER_E_API_NO_PLAN',
  message: 'this node is not in a cluster yet',
  hint: '`muster status` says what it is waiting for',
}
