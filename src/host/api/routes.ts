/**
 * The API's routes. Each row gives the client a method of its name (client.ts), and the compiler asks for a
 * handler of that name: one of the daemon's view, or one in handlers.ts.
 *
 * An answer with `ok: false` has status 409. Every other failure is {error: {code, message, hint}}.
 */

import * as z from 'zod'
import type { DeepReadonly } from '../../core/base/inferred.ts'
import { FIRST_LEVEL } from '../../core/base/levels.ts'
import { countSchema, digestSchema } from '../../core/base/record.ts'
import { surveySchema } from '../../core/generations/survey.ts'
import { appArchiveSchema } from '../../core/kubernetes/app-archives.ts'
import { type Command, commandAnswerSchema } from '../../core/plan/commands.ts'
import { osReleaseSchema } from '../../core/plan/os.ts'
import { resetMarkSchema } from '../../core/plan/plan.ts'
import { timeoutSchema } from '../../core/shutdown/order.ts'
import { volumeSchema } from '../../core/status/apps/volumes.ts'
import { clusterEventSchema } from '../../core/status/cluster-events.ts'
import { healthSchema } from '../../core/status/health.ts'
import { historyEntrySchema, statusSchema } from '../../core/status/status.ts'
import { appsSchema, leftoversSchema } from '../../features/apps/app-report.ts'
import { imageReportSchema } from '../../features/apps/images/app-images.ts'
import {
  bundleAnswerSchema,
  bundleFileAnswerSchema,
  fileWantedSchema,
} from '../../features/bundles/manifest.ts'
import { shutdownProgressSchema } from '../../features/shutdown/core/stages.ts'
import {
  backupsSchema,
  listingSchema,
  plannedSchema,
  requestSchema,
} from '../../features/volumes/core/listing.ts'
import { claimSchema } from '../../features/volumes/core/record.ts'
import { logEventSchema } from '../base/log/log-event.ts'
import { outcomeOf } from '../base/outcome.ts'
import { peerTrafficSchema } from '../net/mesh/wg.ts'
import { logLineSchema } from '../observe/journal/log-line.ts'
import { pieceSchema } from '../observe/support/support-files.ts'
import { guardedCommandOutputSchema } from '../os/guarded-commands/output.ts'
import {
  comparedSchema,
  UPLOAD_PIECE_BYTES,
  uploadAnswerSchema,
  uploadPieceSchema,
  uploadRequestSchema,
} from '../os/sources/upload-requests.ts'
import { backupAnswerSchema, backupListSchema, documentOf, settingsSchema } from './answer-schemas.ts'
import type { PermissionName } from './remote-access.ts'
import {
  clusterEventsQuerySchema,
  generationSignatureSchema,
  issuerSchema,
  logsQuerySchema,
  nodeQuerySchema,
  orderSchemaOf,
  pathSchema,
  processSchema,
} from './request-schemas.ts'

interface RouteDetails {
  /** The body of a POST, or the query of a GET. Without it, a POST takes {}. */
  readonly request?: z.ZodType
  /** The body of this POST is bytes, which handler and client call `body`. `request` is then its query. */
  readonly takesBytes?: true
  /** The handler gives the input of this schema, and the client its output. */
  readonly answer?: z.ZodType
  /** In place of `answer`: one JSON document per line. A last line {error} tells why they stop early. */
  readonly lines?: z.ZodType
  /** The lines end only with the daemon, so a broken connection is no error. */
  readonly isEndless?: true
  /** How long the client waits for `answer`. */
  readonly timeoutMs?: number
  /** The limit for a body that may be larger than usual. */
  readonly bytesMax?: number
  /** No cache may keep the answer. */
  readonly isSecret?: true
  /** A client elsewhere must ask a server. */
  readonly needsServer?: true
  /** Later requests must go to the same member: it has opened a backup, drafted an era, or begun an upload. */
  readonly isFirstStep?: true
}

export interface Route extends RouteDetails {
  readonly method: 'GET' | 'POST'
  readonly path: string
  readonly may: PermissionName
  readonly timeoutMs: number
}

/** A GET is answered from memory: a slower daemon is in trouble. */
const ANSWER_MS = 10_000
/** A reset stops the datastore first. */
const COMMAND_MS = 120_000
const BACKUP_MS = 3_600_000
/** For gigabytes on a slow line. */
const IMAGE_MS = 4 * 3_600_000

/** For a piece at 128 kbit/s, or for reading gigabytes that came before a restart. */
const PIECE_MS = 10 * 60_000
const ABOUT_A_PIECE = {
  request: uploadPieceSchema.extend({ body: z.instanceof(Uint8Array) as z.ZodType<Uint8Array, Uint8Array> }),
  takesBytes: true,
  // Packing makes random bytes a little longer.
  bytesMax: UPLOAD_PIECE_BYTES + 64 * 1024,
  timeoutMs: PIECE_MS,
} as const

const row =
  (method: Route['method'], timeoutMs: number) =>
  <Details extends RouteDetails>(path: string, may: PermissionName, details: Details) => ({
    method,
    path,
    may,
    timeoutMs,
    ...details,
  })
const get = row('GET', ANSWER_MS)
const post = row('POST', COMMAND_MS)

const text = (max: number) => z.string().min(1).max(max)
const takenFileSchema = outcomeOf(z.object({ sha256: z.string() }))

export const ROUTES = {
  status: get('/v1/status', 'see', { answer: statusSchema }),
  /** The oldest entry comes first. */
  history: get('/v1/history', 'see', {
    answer: documentOf({ history: z.array(historyEntrySchema) }).transform(({ history }) => history),
  }),
  /** The answer has Prometheus' text format. */
  metrics: get('/metrics', 'see', {}),

  /** These three ask the machine `node`, by default this one. A silent machine gives a 409. */
  logs: get('/v1/logs', 'read', { request: logsQuerySchema, lines: logLineSchema }),
  notices: get('/v1/notices', 'read', { request: clusterEventsQuerySchema, lines: clusterEventSchema }),
  support: get('/v1/support', 'read', { request: nodeQuerySchema, lines: pieceSchema }),

  guardedCommandOutput: get('/v1/errand/output', 'others', {
    request: nodeQuerySchema,
    lines: guardedCommandOutputSchema,
    needsServer: true,
  }),
  /** Names and checksums of what a machine's cloud-config has. */
  machineFile: get('/v1/machine-file', 'compare', {
    request: nodeQuerySchema,
    lines: z.object({ name: text(256), sum: text(64) }),
    needsServer: true,
  }),
  /** Has the machine erase itself once it is removed with this mark. Without one it only says whether it could. */
  prepareReset: post('/v1/factory-reset', 'others', {
    request: z.strictObject({ node: text(128), mark: resetMarkSchema.nullable() }),
    answer: outcomeOf(z.object({ way: z.enum(['muster', 'kairos']) })),
    needsServer: true,
  }),

  traffic: get('/v1/traffic', 'read', {
    answer: documentOf({ traffic: z.array(peerTrafficSchema) }).transform(({ traffic }) => traffic),
  }),
  health: get('/v1/health', 'read', { answer: healthSchema }),
  /** Warns about encrypted disks that depend on the members in `leaving`, a comma-separated list of IDs or names. */
  diskWarnings: get('/v1/disks/warnings', 'read', {
    request: z.object({ leaving: text(4_096) }),
    answer: z.object({ warnings: z.array(z.string()) }),
  }),
  /** Lists Kubernetes' volumes, or gives null if no server can tell. */
  volumes: get('/v1/volumes', 'read', {
    answer: documentOf({ volumes: z.array(volumeSchema).nullable() }).transform(({ volumes }) => volumes),
  }),
  /**
   * Tells what became of each manifest, and with `objects` also the kinds and names of its objects. `check` names an
   * app whose objects are looked up in Kubernetes, or is `*` for all.
   */
  apps: get('/v1/apps', 'read', {
    request: z.object({ objects: z.literal('1').optional().catch(undefined), check: text(253).optional() }),
    answer: appsSchema.transform(({ apps }) => apps),
    timeoutMs: COMMAND_MS,
  }),
  /** Lists the archives of `muster app apply --image`, and with `machines` also who has them. */
  appImages: get('/v1/apps/images', 'read', {
    request: z.object({ machines: z.literal('1').optional().catch(undefined) }),
    answer: z.object({
      archives: z.array(z.object(appArchiveSchema.shape)),
      machines: z.array(z.object({ name: z.string(), report: imageReportSchema.nullable() })),
    }),
    timeoutMs: COMMAND_MS,
  }),
  /** Has Kubernetes apply an app's present text again. Only a server begins that. */
  applyAgain: post('/v1/apps/again', 'datastore', {
    request: z.strictObject({ name: text(253), sha256: text(64) }),
    answer: z.object({ hasBegun: z.boolean() }),
    needsServer: true,
    isFirstStep: true,
  }),
  /** Tells whether Kubernetes has objects of an app of this name that is not in the plan. */
  hasLeftovers: get('/v1/leftovers', 'read', {
    request: z.object({ app: z.string().default('') }),
    answer: leftoversSchema.transform(({ hasLeftovers }) => hasLeftovers),
    timeoutMs: COMMAND_MS,
  }),

  /** Gives the plan's settings, or a 404 before there is a plan. */
  /** In the form of the format level that the client names. */
  settings: get('/v1/settings', 'prepare', {
    request: z.object({ level: z.coerce.number<number>().int().default(FIRST_LEVEL) }),
    answer: settingsSchema,
  }),
  /** Prepares an image for a rollout. */
  image: post('/v1/images', 'prepare', {
    request: z.strictObject({
      source: text(1_024),
      architectures: z.array(text(32)).max(8).default([]),
      signature: z.string().max(1_024).nullable().default(null),
    }),
    answer: outcomeOf(osReleaseSchema),
    timeoutMs: IMAGE_MS,
  }),
  /** Announces a file for an upgrade or an app, and learns how much of it is here. */
  upload: post('/v1/uploads', 'prepare', {
    request: uploadRequestSchema,
    answer: uploadAnswerSchema,
    timeoutMs: PIECE_MS,
    isFirstStep: true,
  }),
  uploadPiece: post('/v1/uploads/piece', 'prepare', { ...ABOUT_A_PIECE, answer: uploadAnswerSchema }),
  compareBlocks: post('/v1/uploads/blocks', 'prepare', {
    ...ABOUT_A_PIECE,
    answer: outcomeOf(comparedSchema),
  }),
  /** Stores what Kubernetes is to apply, once the plan names its checksum. */
  takeManifest: post('/v1/manifests', 'prepare', {
    request: z.strictObject({ name: text(200), text: z.string().min(1) }),
    answer: takenFileSchema,
    // That is 8 MiB of text, whose line ends take two characters in JSON.
    bytesMax: 10 * 1024 ** 2,
  }),
  /** Tells who survives, and which era could begin. `from` is the node whose datastore to keep. */
  survey: post('/v1/survey', 'prepare', {
    request: issuerSchema.extend({ from: text(128).nullable().default(null) }),
    answer: surveySchema,
    needsServer: true,
    isFirstStep: true,
  }),
  /** A person agrees to that era. */
  recover: post('/v1/recover', 'command', {
    request: z.strictObject({
      era: digestSchema,
      operator: generationSignatureSchema.nullable().default(null),
    }),
    answer: commandAnswerSchema,
    needsServer: true,
  }),

  /** Powers off all machines. The lines end when this one has been told to; a client that leaves stops nothing. */
  shutdown: post('/v1/shutdown', 'power', {
    request: issuerSchema.extend({ timeoutMs: timeoutSchema }),
    lines: shutdownProgressSchema,
    needsServer: true,
  }),

  /** `address` is `lan`, `mesh`, `vip`, or what else reaches a server. */
  kubeconfig: get('/v1/kubeconfig', 'datastore', {
    request: z.object({ address: z.string().default('lan') }),
    answer: outcomeOf(z.object({ kubeconfig: z.string() })),
    isSecret: true,
    needsServer: true,
  }),
  backups: get('/v1/backups', 'datastore', {
    answer: backupListSchema,
    timeoutMs: COMMAND_MS,
    needsServer: true,
  }),
  /** Without a name, the backup is named after the time. */
  saveBackup: post('/v1/backups', 'datastore', {
    request: z.strictObject({ name: text(4_096).nullable().default(null) }),
    answer: backupAnswerSchema,
    timeoutMs: BACKUP_MS,
    needsServer: true,
  }),
  /** Unpacks a backup for the command `restore`. `token` has encrypted it, by default the network's. */
  openBackup: post('/v1/backups/open', 'datastore', {
    request: z.strictObject({ from: text(4_096), token: z.string().max(1_024).nullable().default(null) }),
    answer: backupAnswerSchema,
    timeoutMs: BACKUP_MS,
    needsServer: true,
    isFirstStep: true,
  }),
  /** Lists the volumes with their newest backups. `brief` leaves out the pods' hostPaths. */
  localVolumes: get('/v1/volumes/local', 'read', {
    request: z.object({ brief: z.literal('1').optional().catch(undefined) }),
    answer: outcomeOf(listingSchema),
    timeoutMs: COMMAND_MS,
    needsServer: true,
  }),
  volumeBackups: get('/v1/volumes/backups', 'datastore', {
    request: z.object({ claim: claimSchema }),
    answer: outcomeOf(backupsSchema),
    timeoutMs: COMMAND_MS,
    needsServer: true,
  }),
  /** Begins to save, restore or move a volume. `localVolumes` tells how that goes on. */
  orderVolume: post('/v1/volumes/orders', 'datastore', {
    request: requestSchema,
    answer: outcomeOf(plannedSchema),
    needsServer: true,
  }),
  /** `token` is null before the first rotation: it is still the configured one. */
  networkToken: get('/v1/token', 'token', {
    answer: z.object({ generation: z.number(), token: z.string().nullable() }),
    isSecret: true,
  }),

  /** A command here waits to begin under an act. */
  beginGuardedCommand: post('/v1/errand/begin', 'act', {
    request: z.strictObject({ attempt: countSchema, process: processSchema, reboots: z.boolean() }),
    answer: commandAnswerSchema,
  }),
  /** Drains this machine for the command that will begin under an act. Says `later` until that is done. */
  drainForGuardedCommand: post('/v1/errand/drain', 'act', {
    request: z.strictObject({ attempt: countSchema }),
    answer: commandAnswerSchema,
  }),
  cancelGuardedCommand: post('/v1/errand/cancel', 'act', {
    request: z.strictObject({ attempt: countSchema }),
    answer: commandAnswerSchema,
  }),
  endGuardedCommand: post('/v1/errand/over', 'act', {
    request: z.strictObject({ process: processSchema, code: z.number().int().min(0).max(255) }),
    answer: commandAnswerSchema,
  }),

  /** This disk belongs to this machine. */
  adopt: post('/v1/commands/adopt', 'machine', { answer: commandAnswerSchema }),
  /** The daemon stops what it runs, moves its state aside, answers, and exits. */
  reset: post('/v1/commands/reset', 'machine', { answer: commandAnswerSchema }),
  /** Stores a bundle for all machines. */
  loadBundle: post('/v1/bundles', 'machine', {
    request: pathSchema,
    answer: bundleAnswerSchema,
    timeoutMs: IMAGE_MS,
  }),
  /** Gets a file of some machine's bundle. */
  bundleFile: post('/v1/bundles/file', 'machine', {
    request: fileWantedSchema,
    answer: bundleFileAnswerSchema,
    timeoutMs: IMAGE_MS,
  }),
  /** Stores a file for all machines. */
  takeFile: post('/v1/files', 'machine', { request: pathSchema, answer: takenFileSchema }),
  /** The daemon's log, until the client leaves. */
  events: get('/v1/events', 'machine', { lines: logEventSchema, isEndless: true }),
  /** Sends a test event to this machine's webhook. */
  testEvent: post('/v1/notices/test', 'machine', { answer: commandAnswerSchema }),
} satisfies Record<string, Route>

/** Each verb of the cluster's commands has a route of its own. */
const COMMAND_PERMISSIONS: Readonly<Record<Command['verb'], PermissionName>> = {
  approve: 'command',
  revoke: 'command',
  remove: 'command',
  replace: 'command',
  promote: 'command',
  demote: 'command',
  'act-break': 'command',
  'act-run': 'act',
  'run-all': 'command',
  config: 'command',
  manifest: 'command',
  archives: 'command',
  rotate: 'command',
  raise: 'command',
  restore: 'command',
  upgrade: 'command',
  rollout: 'command',
}

export const orderRoute = (verb: Command['verb']) =>
  post(`/v1/commands/${verb}`, COMMAND_PERMISSIONS[verb], {
    request: orderSchemaOf(verb),
    answer: commandAnswerSchema,
  })

export const ORDER_ROUTES = (Object.keys(COMMAND_PERMISSIONS) as Command['verb'][]).map(orderRoute)

export const ALL_ROUTES: readonly Route[] = [...Object.values(ROUTES), ...ORDER_ROUTES]

export type RouteName = keyof typeof ROUTES

/** One of a route's schemas, as it goes into the schema or comes out. It is `never` if the route has none. */
export type PartOf<Name extends RouteName, Part extends keyof Route, Side extends 'input' | 'output'> =
  (typeof ROUTES)[Name] extends Record<Part, infer Schema extends z.ZodType>
    ? Side extends 'input'
      ? DeepReadonly<z.input<Schema>>
      : z.output<Schema>
    : never

/** What a handler gets. */
export type RequestOf<Name extends RouteName> = PartOf<Name, 'request', 'output'>
/** What the client gets. */
export type AnswerOf<Name extends RouteName> = PartOf<Name, 'answer', 'output'>
