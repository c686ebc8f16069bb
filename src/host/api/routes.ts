/** Declares the daemon's built-in API routes. Each feature declares its own routes in its api.ts. */

import * as z from 'zod'
import type { NodeId } from '../../core/base/ids.ts'
import { FIRST_LEVEL } from '../../core/base/levels.ts'
import { countSchema, digestSchema } from '../../core/base/record.ts'
import { recoveryScanSchema } from '../../core/generations/recovery-scan.ts'
import { DEPARTURE_KINDS } from '../../core/membership/vetoes.ts'
import { pastUpgradesSchema } from '../../core/os/repeated-upgrade.ts'
import { type Command, commandAnswerSchema } from '../../core/plan/commands.ts'
import { keyLabelsSchema } from '../../core/plan/key-labels.ts'
import { osReleaseSchema } from '../../core/plan/os-schema.ts'
import { revokedKeysSchema } from '../../core/plan/revoked-keys.ts'
import { volumeSchema } from '../../core/status/apps/volumes.ts'
import { historyEntrySchema } from '../../core/status/status.ts'
import { logEventSchema } from '../base/log/log-event.ts'
import { buildOutcomeSchema } from '../base/outcome.ts'
import { peerTrafficSchema } from '../net/mesh/wg.ts'
import { logLineSchema } from '../observe/journal/log-line.ts'
import { supportChunkSchema } from '../observe/support/support-files.ts'
import { guardedCommandOutputSchema } from '../os/guarded-commands/output.ts'
import {
  blockComparisonSchema,
  UPLOAD_CHUNK_BYTES,
  uploadAnswerSchema,
  uploadChunkSchema,
  uploadRequestSchema,
} from '../os/sources/upload-requests.ts'
import { apiDocumentSchema, settingsSchema } from './answer-schemas.ts'
import type { PermissionName } from './remote-access.ts'
import {
  buildCommandRequestSchema,
  departureOptionsSchema,
  generationSignatureSchema,
  issuerSchema,
  logsQuerySchema,
  nodeQuerySchema,
  overrideSchema,
  pathSchema,
  processSchema,
} from './request-schemas.ts'
import {
  boundedText,
  get,
  IMAGE_TRANSFER_TIMEOUT_MS,
  post,
  type RouteSchemaType,
  type RouteTable,
} from './route.ts'
import { STATUS_ROUTES } from './status-routes.ts'

/** The upload timeout. It allows for one chunk at 128 kbit/s, or for rereading a partial upload after a restart. */
const UPLOAD_CHUNK_TIMEOUT_MS = 10 * 60_000
const UPLOAD_CHUNK_ROUTE = {
  request: uploadChunkSchema.extend({ body: z.instanceof(Uint8Array) as z.ZodType<Uint8Array, Uint8Array> }),
  takesBytes: true,
  // Allow slightly more than one upload chunk, because compressing a chunk can make it larger.
  bytesMax: UPLOAD_CHUNK_BYTES + 64 * 1024,
  timeoutMs: UPLOAD_CHUNK_TIMEOUT_MS,
} as const

const storedFileSchema = buildOutcomeSchema(z.object({ sha256: z.string() }))

export const ROUTES = {
  status: STATUS_ROUTES.status,
  /** Returns the cluster's change history, oldest entry first. */
  history: get('/v1/history', 'see', {
    answer: apiDocumentSchema({ history: z.array(historyEntrySchema) }).transform(({ history }) => history),
  }),
  /** Returns the metrics in Prometheus' text format. */
  metrics: get('/metrics', 'see', {}),

  /** Returns the logs of the requested node (default: this machine), or status 409 if the node is unreachable. */
  logs: get('/v1/logs', 'read', { request: logsQuerySchema, lines: logLineSchema }),
  support: get('/v1/support', 'read', { request: nodeQuerySchema, lines: supportChunkSchema }),

  guardedCommandOutput: get('/v1/errand/output', 'others', {
    request: nodeQuerySchema,
    lines: guardedCommandOutputSchema,
    needsServer: true,
  }),
  /** Returns the name and checksum of each entry in a machine's cloud-config. */
  machineFile: get('/v1/machine-file', 'compare', {
    request: nodeQuerySchema,
    lines: z.object({ name: boundedText(256), sum: boundedText(64) }),
    needsServer: true,
  }),

  traffic: get('/v1/traffic', 'read', {
    answer: apiDocumentSchema({ traffic: z.array(peerTrafficSchema) }).transform(({ traffic }) => traffic),
  }),
  health: STATUS_ROUTES.health,
  /** Returns warnings to show before members leave the cluster. `leaving` is a comma-separated list of IDs or names. */
  departureWarnings: get('/v1/departures/warnings', 'read', {
    request: z.object({ leaving: boundedText(4_096) }),
    answer: z.object({ warnings: z.array(z.string()) }),
  }),
  /** Checks in advance whether a machine may leave the cluster. The command that removes the machine checks again. */
  checkDeparture: post('/v1/departures/check', 'prepare', {
    request: overrideSchema.extend({
      kind: z.enum(DEPARTURE_KINDS),
      node: boundedText(128).transform((id) => id as NodeId),
    }),
    // `effects` says what becomes of the machine's data.
    answer: commandAnswerSchema.extend({ effects: z.array(z.string()) }),
  }),
  /** Cancels the drain of a machine that is about to leave, and with it the command that has asked for the drain. */
  cancelDrain: post('/v1/departures/cancel', 'others', {
    request: z.strictObject({ node: boundedText(128) }),
    lines: z.object({ wasDraining: z.boolean() }),
    needsServer: true,
  }),
  /** Lists the PersistentVolumes, or returns null if no server can read them. */
  volumes: get('/v1/volumes', 'read', {
    answer: apiDocumentSchema({ volumes: z.array(volumeSchema).nullable() }).transform(
      ({ volumes }) => volumes,
    ),
  }),

  /** Returns the cluster settings in the requested format level, or 404 if the cluster has not formed yet. */
  settings: get('/v1/settings', 'prepare', {
    request: z.object({ level: z.coerce.number<number>().int().default(FIRST_LEVEL) }),
    answer: settingsSchema,
  }),
  /** Returns the authorized keys, and the cluster settings as a support archive shows them. */
  redactedSettings: get('/v1/settings/redacted', 'read', {
    answer: z.object({
      operators: z.array(z.string()).readonly(),
      readers: z.array(z.string()).readonly(),
      labels: keyLabelsSchema.optional(),
      revoked: revokedKeysSchema.optional(),
      text: z.string(),
    }),
  }),
  /** Returns the OS upgrade that is under way, and the images that have failed in this cluster. */
  pastUpgrades: get('/v1/upgrades', 'prepare', { answer: pastUpgradesSchema }),
  /** Prepares an OS image for a rollout. */
  image: post('/v1/images', 'prepare', {
    request: z.strictObject({
      source: boundedText(1_024),
      architectures: z.array(boundedText(32)).max(8).default([]),
      signature: z.string().max(1_024).nullable().default(null),
      // Converts a container image that has failed before. A client sends it after `needsRetry`.
      retry: z.literal(true).optional(),
    }),
    answer: z.discriminatedUnion('ok', [
      osReleaseSchema.extend({ ok: z.literal(true) }),
      // `uploadPath` is where the daemon has stored an uploaded image. The message may name that path.
      z.object({
        ok: z.literal(false),
        message: z.string(),
        hint: z.string(),
        uploadPath: z.string().optional(),
        needsRetry: z.literal(true).optional(),
      }),
    ]),
    timeoutMs: IMAGE_TRANSFER_TIMEOUT_MS,
  }),
  /** Describes the current step of a request to `image` for this source. */
  imageProgress: post('/v1/images/progress', 'prepare', {
    request: z.strictObject({ source: boundedText(1_024) }),
    answer: z.object({ step: z.string().nullable() }),
  }),
  /** Checks before an upload that a file system image fits in this machine's slots. `image` repeats the check. */
  checkImageSize: post('/v1/images/size', 'prepare', {
    request: z.object({ digest: boundedText(64), size: z.number().int(), arch: boundedText(32).nullable() }),
    answer: z.discriminatedUnion('ok', [
      z.object({ ok: z.literal(true) }),
      z.object({ ok: z.literal(false), message: z.string(), hint: z.string() }),
    ]),
  }),
  /** Lists what is wrong with prepared OS images, and what this machine would lose by upgrading to them. */
  imageWarnings: post('/v1/images/warnings', 'prepare', {
    request: osReleaseSchema,
    answer: z.object({ warnings: z.array(z.string()) }),
    timeoutMs: IMAGE_TRANSFER_TIMEOUT_MS,
  }),
  /** Starts or resumes the upload of an OS or app image, and returns how many bytes have already arrived. */
  upload: post('/v1/uploads', 'prepare', {
    request: uploadRequestSchema,
    answer: uploadAnswerSchema,
    timeoutMs: UPLOAD_CHUNK_TIMEOUT_MS,
    isFirstStep: true,
  }),
  uploadPiece: post('/v1/uploads/piece', 'prepare', { ...UPLOAD_CHUNK_ROUTE, answer: uploadAnswerSchema }),
  compareBlocks: post('/v1/uploads/blocks', 'prepare', {
    ...UPLOAD_CHUNK_ROUTE,
    answer: buildOutcomeSchema(blockComparisonSchema),
  }),
  /** Stores a manifest. It is applied to Kubernetes only after a command adds its checksum to the plan. */
  takeManifest: post('/v1/manifests', 'prepare', {
    request: z.strictObject({ name: boundedText(200), text: z.string().min(1) }),
    answer: storedFileSchema,
    // The body limit allows for an 8 MiB manifest plus the overhead of JSON escaping.
    bytesMax: 10 * 1024 ** 2,
  }),
  /** Proposes a disaster recovery from the surviving members. `from` selects the node whose datastore is kept. */
  survey: post('/v1/survey', 'prepare', {
    request: issuerSchema.extend({ from: boundedText(128).nullable().default(null) }),
    answer: recoveryScanSchema,
    needsServer: true,
    isFirstStep: true,
  }),
  /** Starts the recovery that `POST /v1/survey` proposed. The request's `era` field is the digest of that proposal. */
  recover: post('/v1/recover', 'command', {
    request: z.strictObject({
      era: digestSchema,
      operator: generationSignatureSchema.nullable().default(null),
    }),
    answer: commandAnswerSchema,
    needsServer: true,
  }),

  /** Returns a kubeconfig. `address` selects its endpoint: `lan`, `mesh`, `vip`, or a host name or IP address. */
  kubeconfig: get('/v1/kubeconfig', 'datastore', {
    request: z.object({ address: z.string().default('lan') }),
    answer: buildOutcomeSchema(z.object({ kubeconfig: z.string() })),
    isSecret: true,
    needsServer: true,
  }),
  /** Returns the rotated network token, or `token: null` if the configured token has never been rotated. */
  networkToken: get('/v1/token', 'token', {
    answer: z.object({ generation: z.number(), token: z.string().nullable() }),
    isSecret: true,
  }),

  /**
   * Asks for permission to start a guarded command (`muster run`), once this machine holds the disruption lock for it.
   * In these routes, `errand` means a guarded command, `act` is the disruption lock, and `attempt` is the lock's ID.
   */
  beginGuardedCommand: post('/v1/errand/begin', 'act', {
    request: z.strictObject({ attempt: countSchema, process: processSchema, reboots: z.boolean() }),
    answer: commandAnswerSchema,
  }),
  /** Drains this node for a `muster run` command. Until the drain is complete, the response asks for a retry. */
  drainForGuardedCommand: post('/v1/errand/drain', 'act', {
    request: z.strictObject({ attempt: countSchema }),
    answer: commandAnswerSchema,
  }),
  cancelGuardedCommand: post('/v1/errand/cancel', 'act', {
    request: z.strictObject({ attempt: countSchema }),
    answer: commandAnswerSchema,
  }),
  /** Reports that a guarded command has exited with this code. */
  endGuardedCommand: post('/v1/errand/over', 'act', {
    request: z.strictObject({ process: processSchema, code: z.number().int().min(0).max(255) }),
    answer: commandAnswerSchema,
  }),

  /** Makes this machine accept a state directory that was created on other hardware, for example after a disk swap. */
  adopt: post('/v1/commands/adopt', 'machine', { answer: commandAnswerSchema }),
  /** Resets this machine: the daemon stops its services, moves its state aside, responds and exits. */
  reset: post('/v1/commands/reset', 'machine', {
    request: departureOptionsSchema,
    answer: commandAnswerSchema,
  }),
  /** Stores a local file so that other machines can download it. */
  takeFile: post('/v1/files', 'machine', { request: pathSchema, answer: storedFileSchema }),
  /** Streams the daemon's log until the client disconnects. */
  events: get('/v1/events', 'machine', { lines: logEventSchema, isEndless: true }),
} satisfies RouteTable

/** The permission that an API client needs for each cluster command. */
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
  'sealed-setting': 'command',
  rotate: 'command',
  raise: 'command',
  restore: 'command',
  upgrade: 'command',
  rollout: 'command',
}

export const commandRoute = (verb: Command['verb']) =>
  post(`/v1/commands/${verb}`, COMMAND_PERMISSIONS[verb], {
    request: buildCommandRequestSchema(verb),
    answer: commandAnswerSchema,
  })

export const COMMAND_ROUTES = (Object.keys(COMMAND_PERMISSIONS) as Command['verb'][]).map(commandRoute)

export type RouteName = keyof typeof ROUTES

/** The parsed request that a route's handler receives. */
export type RequestOf<Name extends RouteName> = RouteSchemaType<(typeof ROUTES)[Name], 'request', 'output'>
/** The parsed response that the client returns for a route. */
export type AnswerOf<Name extends RouteName> = RouteSchemaType<(typeof ROUTES)[Name], 'answer', 'output'>
