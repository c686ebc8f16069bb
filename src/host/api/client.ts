/**
 * The command's client for the API, at the daemon's socket (`connectTo`) or any member of a remote cluster
 * (`clientOver`).
 */
import { request as httpRequest, type IncomingMessage } from 'node:http'
import * as z from 'zod'
import type { Digest } from '../../core/base/ids.ts'
import type { Era } from '../../core/eras/era.ts'
import { type RecoverySurvey, surveySchema } from '../../core/eras/survey.ts'
import { type Command, type CommandAnswer, commandAnswerSchema } from '../../core/plan/commands.ts'
import { type ClusterHealth, healthSchema } from '../../core/status/health.ts'
import { type HistoryEntry, type StatusDocument, statusSchema } from '../../core/status/status.ts'
import { textLines } from '../base/files/text-lines.ts'
import type { LogEvent } from '../base/log/log.ts'
import type { PeerTraffic } from '../net/mesh/wg.ts'
import { type AppReport, appsSchema, leftoversSchema } from '../observe/apps/app-report.ts'
import type { BundleAnswer, BundleFileAnswer, FileWanted } from '../os/bundles/loaded-bundles.ts'
import type { CommandIssuer, ErrandBegin } from '../state/core-driver.ts'
import {
  type BackupAnswer,
  type BackupList,
  backupAnswerSchema,
  backupListSchema,
  bundleAnswerSchema,
  errorSchema,
  eventSchema,
  fileAnswerSchema,
  historySchema,
  imageAnswerSchema,
  kubeconfigSchema,
  networkTokenSchema,
  settingsSchema,
  takenFileSchema,
  trafficSchema,
} from './answer-schemas.ts'
import { DaemonApiError, NoDaemonError } from './errors.ts'
import type { ManifestText, signedJsonSchema } from './request-schemas.ts'
import type {
  CurrentNetworkToken,
  ImageAnswer,
  ImageRequest,
  Kubeconfig,
  MachineCommand,
  PlanSettings,
  TakenFile,
} from './view.ts'

export interface DaemonTransport {
  /** A POST if there is a body. */
  open(path: string, signal: AbortSignal, body?: unknown): Promise<IncomingMessage>
}

/**
 * Calls throw NoDaemonError if no daemon answers, and DaemonApiError if it refuses or its answer is invalid.
 */
export interface DaemonClient {
  status(signal?: AbortSignal): Promise<StatusDocument>
  history(signal?: AbortSignal): Promise<readonly HistoryEntry[]>
  traffic(signal?: AbortSignal): Promise<readonly PeerTraffic[]>
  /** Null from older releases, or if the key does not permit it. */
  health(signal?: AbortSignal): Promise<ClusterHealth | null>
  apps(withObjects: boolean, signal?: AbortSignal): Promise<readonly AppReport[]>
  /** Whether Kubernetes has objects of an app of this name that is not in the plan. */
  hasLeftovers(app: string): Promise<boolean>
  settings(): Promise<PlanSettings>
  networkToken(): Promise<CurrentNetworkToken>
  kubeconfig(address: string): Promise<Kubeconfig>
  image(wanted: ImageRequest, signal?: AbortSignal): Promise<ImageAnswer>
  loadBundle(path: string): Promise<BundleAnswer>
  bundleFile(wanted: FileWanted): Promise<BundleFileAnswer>
  takeFile(path: string): Promise<TakenFile>
  takeManifest(manifest: ManifestText): Promise<TakenFile>
  backups(): Promise<BackupList>
  /** @param name null: made from the time */
  saveBackup(name: string | null): Promise<BackupAnswer>
  /** @param token that encrypted it; null for the network's */
  openBackup(from: string, token: string | null): Promise<BackupAnswer>
  command(kind: MachineCommand['kind']): Promise<CommandAnswer>
  order(command: Command, by: CommandIssuer): Promise<CommandAnswer>
  beginErrand(errand: ErrandBegin): Promise<CommandAnswer>
  cancelErrand(attempt: number): Promise<void>
  testEvent(): Promise<CommandAnswer>
  endErrand(process: string, code: number): Promise<void>
  survey(from: string | null, by: Pick<CommandIssuer, 'who' | 'why'>): Promise<RecoverySurvey>
  recover(era: Digest, operator: Era['operator']): Promise<CommandAnswer>
  events(signal: AbortSignal): AsyncGenerator<LogEvent, void, undefined>
  inquire<T>(path: string, schema: z.ZodType<T>, signal: AbortSignal): AsyncGenerator<T, void, undefined>
}

/** From memory: a slower daemon is in trouble. */
const ANSWER_TIMEOUT_MS = 10_000
/** A reset stops the datastore first. */
const COMMAND_TIMEOUT_MS = 120_000
const BACKUP_TIMEOUT_MS = 3_600_000
/** For gigabytes on a slow line. */
const IMAGE_TIMEOUT_MS = 4 * 3_600_000
/** The largest mesh has 4,096 nodes of less than 1 KiB. */
const ANSWER_MAX = 16 * 1024 * 1024

export const connectTo = (socketPath: string): DaemonClient => clientOver(overSocket(socketPath))

export function clientOver(way: DaemonTransport): DaemonClient {
  const ask = async <T>(path: string, schema: z.ZodType<T>, ending?: AbortSignal): Promise<T> =>
    parse(await exchange(way, { path, expected: [200] }, ANSWER_TIMEOUT_MS, ending), schema)
  const post = async (path: string, body: unknown): Promise<CommandAnswer> => {
    const asked = { path, expected: [200, 409], body }
    return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS), commandAnswerSchema)
  }
  const backup = async (path: string, body: unknown): Promise<BackupAnswer> => {
    const asked = { path, expected: [200, 409], body }
    return parse(await exchange(way, asked, BACKUP_TIMEOUT_MS), backupAnswerSchema)
  }
  const command = (verb: string, body: unknown): Promise<CommandAnswer> => post(`/v1/commands/${verb}`, body)
  return {
    status: (signal) => ask('/v1/status', statusSchema, signal),
    history: async (signal) => (await ask('/v1/history', historySchema, signal)).history,
    traffic: async (signal) => (await ask('/v1/traffic', trafficSchema, signal)).traffic,
    health: (signal) =>
      ask('/v1/health', healthSchema, signal).catch((error: unknown) => {
        if (error instanceof DaemonApiError) return null
        throw error
      }),
    async apps(withObjects, signal) {
      const asked = { path: `/v1/apps${withObjects ? '?objects=1' : ''}`, expected: [200] }
      return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS, signal), appsSchema).apps
    },
    async hasLeftovers(app) {
      const asked = { path: `/v1/leftovers?app=${encodeURIComponent(app)}`, expected: [200] }
      return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS), leftoversSchema).hasLeftovers
    },
    networkToken: () => ask('/v1/token', networkTokenSchema),
    async kubeconfig(address) {
      const asked = { path: `/v1/kubeconfig?address=${encodeURIComponent(address)}`, expected: [200, 409] }
      return parse(await exchange(way, asked, ANSWER_TIMEOUT_MS), kubeconfigSchema)
    },
    async image(wanted, signal) {
      const asked = { path: '/v1/images', expected: [200, 409], body: wanted }
      return parse(await exchange(way, asked, IMAGE_TIMEOUT_MS, signal), imageAnswerSchema)
    },
    async loadBundle(path) {
      const asked = { path: '/v1/bundles', expected: [200, 409], body: { path } }
      return parse(await exchange(way, asked, IMAGE_TIMEOUT_MS), bundleAnswerSchema)
    },
    async bundleFile(wanted) {
      const asked = { path: '/v1/bundles/file', expected: [200, 409], body: wanted }
      return parse(await exchange(way, asked, IMAGE_TIMEOUT_MS), fileAnswerSchema)
    },
    async takeFile(path) {
      const asked = { path: '/v1/files', expected: [200, 409], body: { path } }
      return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS), takenFileSchema)
    },
    async takeManifest(body) {
      const asked = { path: '/v1/manifests', expected: [200, 409], body }
      return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS), takenFileSchema)
    },
    backups: async () => {
      const text = await exchange(way, { path: '/v1/backups', expected: [200] }, COMMAND_TIMEOUT_MS)
      return parse(text, backupListSchema)
    },
    saveBackup: (name) => backup('/v1/backups', { name }),
    openBackup: (from, token) => backup('/v1/backups/open', { from, token }),
    settings: () => ask('/v1/settings', settingsSchema),
    command: (kind) => command(kind, {}),
    order: ({ verb, ...rest }, { who, why, operator, once = null }) => {
      const signed: z.infer<typeof signedJsonSchema> | null = operator && {
        ...operator,
        signature: Buffer.from(operator.signature).toString('base64'),
      }
      return command(verb, { ...rest, who, why, operator: signed, once })
    },
    beginErrand: (errand) => post('/v1/errand/begin', errand),
    testEvent: () => post('/v1/notices/test', {}),
    async cancelErrand(attempt) {
      await post('/v1/errand/cancel', { attempt })
    },
    async endErrand(process, code) {
      await post('/v1/errand/over', { process, code })
    },
    async survey(from, { who, why }) {
      const asked = { path: '/v1/survey', expected: [200], body: { from, who, why } }
      return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS), surveySchema)
    },
    async recover(era, operator) {
      const signed = operator && {
        ...operator,
        signature: Buffer.from(operator.signature).toString('base64'),
      }
      const asked = { path: '/v1/recover', expected: [200, 409], body: { era, operator: signed } }
      return parse(await exchange(way, asked, COMMAND_TIMEOUT_MS), commandAnswerSchema)
    },
    events: (signal) => linesOf(way, '/v1/events', eventSchema, signal, false),
    inquire: async function* (path, schema, signal) {
      for await (const line of linesOf(way, path, z.union([errorSchema, schema]), signal, true)) {
        const failed = errorSchema.safeParse(line)
        if (failed.success) throw refusal(JSON.stringify(line))
        yield schema.parse(line)
      }
    },
  }
}

/** @param isWhole an earlier disconnect is an error */
async function* linesOf<T>(
  way: DaemonTransport,
  path: string,
  schema: z.ZodType<T>,
  signal: AbortSignal,
  isWhole: boolean,
): AsyncGenerator<T, void, undefined> {
  let response: IncomingMessage | undefined
  try {
    response = await way.open(path, signal)
    if (response.statusCode !== 200) throw refusal(await textOf(response))
    for await (const line of textLines(response)) yield parse(line, schema)
    if (isWhole && !response.complete && !signal.aborted) throw broken()
  } catch (error) {
    // The connection breaks when the daemon exits, which also ends its events.
    const ended = response !== undefined && !isWhole && !(error instanceof DaemonApiError)
    if (!signal.aborted && !ended) throw isKnown(error) ? error : broken(error)
  } finally {
    response?.destroy()
  }
}

const isKnown = (error: unknown): boolean => error instanceof DaemonApiError || error instanceof NoDaemonError

const broken = (cause?: unknown): NoDaemonError =>
  new NoDaemonError('the connection broke while the daemon answered', 'try again', { cause })

interface Asked {
  readonly path: string
  readonly expected: readonly number[]
  readonly body?: unknown
}

async function exchange(
  way: DaemonTransport,
  { path, expected, body }: Asked,
  timeoutMs: number,
  ending?: AbortSignal,
): Promise<string> {
  const timeout = AbortSignal.timeout(timeoutMs)
  const signal = ending === undefined ? timeout : AbortSignal.any([timeout, ending])
  try {
    const response = await way.open(path, signal, body)
    const text = await textOf(response)
    if (expected.includes(response.statusCode ?? 0)) return text
    throw refusal(text)
  } catch (error) {
    ending?.throwIfAborted()
    if (!timeout.aborted) throw error
    throw new DaemonApiError(
      'MUSTER_E_API_TIMEOUT',
      `the daemon did not answer within ${timeoutMs / 1_000} s`,
      "check the connection to it, the daemon's log, and whether the machine is overloaded",
    )
  }
}

const overSocket = (socketPath: string): DaemonTransport => ({
  open: (path, signal, body) =>
    new Promise((resolve, reject) => {
      const method = body === undefined ? 'GET' : 'POST'
      const headers = body === undefined ? {} : { 'content-type': 'application/json' }
      const request = httpRequest({ socketPath, method, path, headers, signal, agent: false }, resolve)
      request.once('error', (error: NodeJS.ErrnoException) => reject(unreachable(socketPath, error)))
      request.end(body === undefined ? undefined : JSON.stringify(body))
    }),
})

async function textOf(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = []
  let length = 0
  try {
    for await (const chunk of response) {
      const bytes = Buffer.from(chunk)
      length += bytes.length
      if (length > ANSWER_MAX) throw nonsense('it is too long')
      chunks.push(bytes)
    }
  } catch (error) {
    if (error instanceof DaemonApiError) throw error
    throw broken(error)
  }
  return Buffer.concat(chunks).toString('utf8')
}

function parse<T>(text: string, schema: z.ZodType<T>): T {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch (error) {
    throw nonsense('it is not JSON', error)
  }
  const result = schema.safeParse(value)
  if (result.success) return result.data
  const [issue] = result.error.issues
  throw nonsense(
    issue === undefined ? 'it does not have the expected form' : `${issue.path.join('.')}: ${issue.message}`,
  )
}

const nonsense = (why: string, cause?: unknown): DaemonApiError =>
  new DaemonApiError(
    'MUSTER_E_API_ANSWER',
    `cannot understand the daemon's answer: ${why}`,
    'the command and the daemon may have different versions: restart the daemon to run this one',
    { cause },
  )

function refusal(text: string): DaemonApiError {
  const { error } = parse(text, errorSchema)
  return new DaemonApiError(error.code, error.message, error.hint)
}

function unreachable(socketPath: string, error: NodeJS.ErrnoException): Error {
  if (error.name === 'AbortError') return error
  if (error.code === 'EACCES' || error.code === 'EPERM') {
    return new DaemonApiError(
      'MUSTER_E_API_DENIED',
      `no permission to use ${socketPath}`,
      'run this as root, or as a member of the group muster',
      { cause: error },
    )
  }
  return new NoDaemonError(
    `no daemon answers at ${socketPath}${error.code === undefined ? '' : ` (${error.code})`}`,
    'start it with `systemctl start muster`, or in the foreground with `muster up`; or name its socket with --socket; `muster doctor` says what prevents it',
    { cause: error },
  )
}
