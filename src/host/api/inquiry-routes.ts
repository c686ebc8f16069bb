/**
 * Routes that ask one machine of the cluster for what only it knows.
 *
 *     GET /v1/logs      ?node=NAME&of=muster|program|all&age=MS&lines=N&follow=1: journal/log-line.ts
 *     GET /v1/notices   ?node=NAME&follow=1: events for people (core/status/notices.ts)
 *     GET /v1/support   ?node=NAME: a support archive's files, in pieces (inquiry/support-files.ts)
 *
 * Without `node`, this machine answers. Answers are NDJSON. A silent machine gives a 409, or a last line
 * {error: {code, message, hint}} if it stops in the middle.
 */
import { Readable } from 'node:stream'
import * as z from 'zod'
import { InquiryError, type InquiryQuestion } from '../observe/inquiry/protocol.ts'
import { LOG_LINES_MAX } from '../observe/journal/journal.ts'
import type { ErrorDocument } from './answer-schemas.ts'
import { errorResponse, ndjsonResponse, type RequestContext, type Routes } from './routing.ts'
import type { DaemonView } from './view.ts'

const number = (max: number) => z.coerce.number().int().min(0).max(max)
const YEAR_MS = 366 * 24 * 3_600_000

const nodeSchema = z.object({ node: z.string().min(1).max(128).nullable().default(null) })
const noticesSchema = nodeSchema.extend({ follow: z.literal('1').optional() })
const logsSchema = noticesSchema.extend({
  of: z.enum(['muster', 'program', 'all']).default('muster'),
  age: number(YEAR_MS).nullable().default(null),
  lines: number(LOG_LINES_MAX).default(LOG_LINES_MAX),
})

export function addInquiryRoutes(routes: Routes, view: Pick<DaemonView, 'inquire'>): void {
  const ask = async (
    asked: RequestContext,
    node: string | null,
    question: InquiryQuestion,
  ): Promise<Response> => {
    try {
      const items = await view.inquire(node, question, asked.req.raw.signal)
      return ndjsonResponse(asked, Readable.from(lineByLine(items)))
    } catch (error) {
      if (error instanceof InquiryError) return errorResponse(409, error)
      throw error
    }
  }
  routes.get('/v1/logs', (asked) => {
    const query = logsSchema.safeParse(asked.req.query())
    if (!query.success) return errorResponse(400, wrongQuery(query.error))
    const { node, of, age, lines, follow } = query.data
    return ask(asked, node, { about: 'logs', of, ageMs: age, lines, follow: follow === '1' })
  })
  routes.get('/v1/notices', (asked) => {
    const query = noticesSchema.safeParse(asked.req.query())
    if (!query.success) return errorResponse(400, wrongQuery(query.error))
    return ask(asked, query.data.node, { about: 'events', follow: query.data.follow === '1' })
  })
  routes.get('/v1/support', (asked) => {
    const query = nodeSchema.safeParse(asked.req.query())
    if (!query.success) return errorResponse(400, wrongQuery(query.error))
    return ask(asked, query.data.node, { about: 'support' })
  })
}

async function* lineByLine(items: AsyncIterable<unknown>): AsyncGenerator<Buffer> {
  try {
    for await (const item of items) yield Buffer.from(`${JSON.stringify(item)}\n`)
  } catch (error) {
    if (!(error instanceof InquiryError)) throw error
    const { code, message, hint } = error
    yield Buffer.from(`${JSON.stringify({ error: { code, message, hint } } satisfies ErrorDocument)}\n`)
  }
}

const wrongQuery = ({ issues: [issue] }: z.ZodError): ErrorDocument['error'] => ({
  code: 'MUSTER_E_API_QUERY',
  message: `the query is not valid: ${issue?.path.join('.')} ${issue?.message}`,
  hint: 'give node=NAME, and for logs age=MS, lines=NUMBER and of=muster, program or all',
})
