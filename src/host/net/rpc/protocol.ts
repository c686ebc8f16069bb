/**
 * Inquiries: what a person asks a machine through another one, such as its logs. Each has its own stream,
 * answered in JSON frames: `begin`, items, and `end` or `error`. Older releases refuse questions that they do
 * not know.
 */
import * as z from 'zod'
import { HintedError } from '../../../core/base/hinted-error.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { artefactSchema } from '../../../core/file-sources.ts'
import { fileNameSchema } from '../../../core/kubernetes/settings.ts'
import { resetMarkSchema } from '../../../core/plan/plan.ts'
import { shutdownOrderSchema } from '../../../core/shutdown/order.ts'
import { programRequestSchema } from '../../distribution/kubernetes/program/from-servers.ts'
import { holdingRequestSchema } from '../../distribution/kubernetes/program/holdings.ts'
import { LOG_LINES_MAX } from '../../observe/journal/journal.ts'
import type { RequestType } from '../p2p/streams/request-response.ts'
import { jsonCodec } from '../p2p/streams/typed-stream.ts'

const PROTOCOL = '/muster/inquiry/1'
/** For following a few logs, beside a support archive. */
const STREAMS_MAX = 8
export const QUESTION_BYTES_MAX = 4 * 1024
/** The longest log line, fully escaped. */
const ANSWER_BYTES_MAX = 64 * 1024
const BEGIN_MS = 10_000

/** How release 15 sends the requests of features/shutdown/power-requests.ts. Each is answered by one item. @until 15 */
const powerQuestionSchema = z.discriminatedUnion('about', [
  z.object({ about: z.literal('shutdown'), order: shutdownOrderSchema.nullable() }),
  z.object({ about: z.literal('factory-reset'), mark: resetMarkSchema.nullable() }),
])
export type PowerQuestion = z.infer<typeof powerQuestionSchema>

/** The test pod that the asker wants on its Node, or null for none. */
const testPodRequestSchema = z
  .object({ id: z.string().regex(/^[0-9a-f]{12}$/), image: z.string().max(512) })
  .nullable()
export type TestPodRequest = z.infer<typeof testPodRequestSchema>

/** The requests of the serving checks (host/serving). */
const servingQuestionSchema = z.discriminatedUnion('about', [
  z.object({ about: z.literal('serving-survey'), pod: testPodRequestSchema }),
  z.object({ about: z.literal('serving-probe'), host: z.ipv4(), port: z.number().int().min(1).max(65_535) }),
])
export type ServingQuestion = z.infer<typeof servingQuestionSchema>

export const questionSchema = z.discriminatedUnion('about', [
  z.object({
    about: z.literal('logs'),
    of: z.enum(['muster', 'program', 'all']),
    ageMs: z.number().int().min(0).nullable(),
    lines: z.number().int().min(0).max(LOG_LINES_MAX),
    follow: z.boolean(),
  }),
  /** Events for people: the stored ones, and with `follow` also new ones. */
  z.object({
    about: z.literal('events'),
    follow: z.boolean(),
    /**
     * Without it, 0.2.0 gives `app.down` and `app.up` the names of problems.
     * @until 15
     */
    apps: z.boolean().optional(),
  }),
  /** Which of these events the webhook already has. */
  z.object({ about: z.literal('told'), ids: z.array(z.string().max(256)).max(32).readonly() }),
  /** How much of the machine is in use, and how old its newest backup is (host/health). */
  z.object({ about: z.literal('health') }),
  /** With `brief`, only apps that are down need a reason. */
  z.object({ about: z.literal('apps'), brief: z.boolean().optional() }),
  /** One item: what one machine would take away, and what does not answer from outside. */
  z.object({ about: z.literal('app-remarks') }),
  z.object({ about: z.literal('volumes') }),
  /** The apps' outages that this server knows of (features/alerts/outage-watch.ts). */
  z.object({
    about: z.literal('outages'),
    /**
     * The asker knows `isRisk`.
     * @until 15
     */
    risks: z.boolean().optional(),
  }),
  /** What Kubernetes made of the plan's manifests (observe/apps). */
  z.object({ about: z.literal('manifests'), objects: z.boolean(), checked: z.string().max(253).optional() }),
  /** Has this server's k3s or k0s apply a manifest again. Only servers may ask. */
  z.object({ about: z.literal('apply-again'), name: fileNameSchema, sha256: artefactSchema.shape.sha256 }),
  /** One item: which archives of `muster app apply --image` this machine has. */
  z.object({ about: z.literal('app-images') }),
  /** Whether Kubernetes has objects of an app that is not in the plan. */
  z.object({ about: z.literal('leftovers'), name: fileNameSchema }),
  /** Which k3s or k0s a server has. The file itself comes as all files do. */
  z.object({ about: z.literal('program'), ...programRequestSchema.shape }),
  /** Which k3s a machine has, before another one downloads any. */
  z.object({ about: z.literal('holding'), ...holdingRequestSchema.shape }),
  /** A server asks another to fetch and keep a manifest's text. One item says that it has. */
  z.object({ about: z.literal('store'), ...artefactSchema.pick({ name: true, sha256: true }).shape }),
  /** One item says that this machine has all of a file that a person is about to send. */
  z.object({ about: z.literal('file'), ...artefactSchema.pick({ sha256: true }).shape }),
  /** What the last command of `muster run --all` printed. Only servers may ask. */
  z.object({ about: z.literal('errand-output') }),
  /** The outline of this machine's cloud-config. Only servers may ask. */
  z.object({ about: z.literal('machine-file') }),
  ...powerQuestionSchema.options,
  ...servingQuestionSchema.options,
  z.object({ about: z.literal('support') }),
])
export type InquiryQuestion = z.infer<typeof questionSchema>

export const replySchema = z.discriminatedUnion('k', [
  z.object({ k: z.literal('begin') }),
  z.object({ k: z.literal('item'), item: z.unknown() }),
  z.object({ k: z.literal('end') }),
  z.object({
    k: z.literal('error'),
    code: z.string().max(64),
    message: z.string().max(1_024),
    hint: z.string().max(1_024),
  }),
])
export type PeerReply = z.infer<typeof replySchema>

export const INQUIRY: RequestType<InquiryQuestion, PeerReply> = {
  protocol: PROTOCOL,
  codec: jsonCodec({ frameBytesMax: ANSWER_BYTES_MAX }),
  question: questionSchema,
  answer: replySchema,
  streamsMax: STREAMS_MAX,
  answerMs: BEGIN_MS,
}

export class PeerCallError extends HintedError {
  override readonly name = 'PeerCallError'
}

/** @param from absent if this machine asks itself */
export type AnswerInquiry = (
  question: InquiryQuestion,
  signal: AbortSignal,
  from?: NodeId,
) => AsyncIterable<unknown>
