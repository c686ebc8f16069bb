/** The API routes of the base. Each feature declares its own routes in its api.ts. */

import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { FIRST_LEVEL } from '../../core/base/levels.ts'
import { countSchema, digestSchema } from '../../core/base/record.ts'
import { surveySchema } from '../../core/generations/survey.ts'
import { DEPARTURE_KINDS } from '../../core/membership/vetoes.ts'
import { type Command, commandAnswerSchema } from '../../core/plan/commands.ts'
import { osReleaseSchema } from '../../core/plan/os.ts'
import { volumeSchema } from '../../core/status/apps/volumes.ts'
import { healthSchema } from '../../core/status/health.ts'
import { historyEntrySchema, statusSchema } from '../../core/status/status.ts'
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
import { documentOf, settingsSchema } from './answer-schemas.ts'
import type { PermissionName } from './remote-access.ts'
import {
  generationSignatureSchema,
  issuerSchema,
  logsQuerySchema,
  nodeQuerySchema,
  orderSchemaOf,
  overrideSchema,
  pathSchema,
  processSchema,
} from './request-schemas.ts'
import type { PartOf, RouteTable } from './route.ts'
import { boundedText, get, IMAGE_MS, post } from './route.ts'

/** For a piece at 128 kbit/s, or for reading gigabytes that came before a restart. */
const PIECE_MS = 10 * 60_000
const ABOUT_A_PIECE = {
  request: uploadPieceSchema.extend({ body: z.instanceof(Uint8Array) as z.ZodType<Uint8Array, Uint8Array> }),
  takesBytes: true,
  // Packing makes random bytes a little longer.
  bytesMax: UPLOAD_PIECE_BYTES + 64 * 1024,
  timeoutMs: PIECE_MS,
} as const

const takenFileSchema = outcomeOf(z.object({ sha256: z.string() }))

export const ROUTES = {
  status: get('/v1/status', 'see', { answer: statusSchema }),
  /** The oldest entry comes first. */
  history: get('/v1/history', 'see', {
    answer: documentOf({ history: z.array(historyEntrySchema) }).transform(({ history }) => history),
  }),
  /** The answer has Prometheus' text format. */
  metrics: get('/metrics', 'see', {}),

  /** These two ask the machine `node`, by default this one. A silent machine gives a 409. */
  logs: get('/v1/logs', 'read', { request: logsQuerySchema, lines: logLineSchema }),
  support: get('/v1/support', 'read', { request: nodeQuerySchema, lines: pieceSchema }),

  guardedCommandOutput: get('/v1/errand/output', 'others', {
    request: nodeQuerySchema,
    lines: guardedCommandOutputSchema,
    needsServer: true,
  }),
  /** Names and checksums of what a machine's cloud-config has. */
  machineFile: get('/v1/machine-file', 'compare', {
    request: nodeQuerySchema,
    lines: z.object({ name: boundedText(256), sum: boundedText(64) }),
    needsServer: true,
  }),

  traffic: get('/v1/traffic', 'read', {
    answer: documentOf({ traffic: z.array(peerTrafficSchema) }).transform(({ traffic }) => traffic),
  }),
  health: get('/v1/health', 'read', { answer: healthSchema }),
  /** Returns the features' warnings about the members in `leaving`, a comma-separated list of IDs or names. */
  departureWarnings: get('/v1/departures/warnings', 'read', {
    request: z.object({ leaving: boundedText(4_096) }),
    answer: z.object({ warnings: z.array(z.string()) }),
  }),
  /** Says whether a feature would veto a machine's departure. The command itself is checked again. */
  checkDeparture: post('/v1/departures/check', 'prepare', {
    request: overrideSchema.extend({
      kind: z.enum(DEPARTURE_KINDS),
      node: boundedText(128).transform((id) => id as NodeId),
    }),
    answer: commandAnswerSchema,
  }),
  /** Lists Kubernetes' volumes, or gives null if no server can tell. */
  volumes: get('/v1/volumes', 'read', {
    answer: documentOf({ volumes: z.array(volumeSchema).nullable() }).transform(({ volumes }) => volumes),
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
      source: boundedText(1_024),
      architectures: z.array(boundedText(32)).max(8).default([]),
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
    request: z.strictObject({ name: boundedText(200), text: z.string().min(1) }),
    answer: takenFileSchema,
    // That is 8 MiB of text, whose line ends take two characters in JSON.
    bytesMax: 10 * 1024 ** 2,
  }),
  /** Tells who survives, and which era could begin. `from` is the node whose datastore to keep. */
  survey: post('/v1/survey', 'prepare', {
    request: issuerSchema.extend({ from: boundedText(128).nullable().default(null) }),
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

  /** `address` is `lan`, `mesh`, `vip`, or what else reaches a server. */
  kubeconfig: get('/v1/kubeconfig', 'datastore', {
    request: z.object({ address: z.string().default('lan') }),
    answer: outcomeOf(z.object({ kubeconfig: z.string() })),
    isSecret: true,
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
  reset: post('/v1/commands/reset', 'machine', { request: overrideSchema, answer: commandAnswerSchema }),
  /** Stores a file for all machines. */
  takeFile: post('/v1/files', 'machine', { request: pathSchema, answer: takenFileSchema }),
  /** The daemon's log, until the client leaves. */
  events: get('/v1/events', 'machine', { lines: logEventSchema, isEndless: true }),
} satisfies RouteTable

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

export type RouteName = keyof typeof ROUTES

/** What a handler gets. */
export type RequestOf<Name extends RouteName> = PartOf<(typeof ROUTES)[Name], 'request', 'output'>
/** What the client gets. */
export type AnswerOf<Name extends RouteName> = PartOf<(typeof ROUTES)[Name], 'answer', 'output'>
