/** An HTTP response of the fakes. */
import type { ServerResponse } from 'node:http'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'

export interface HttpAnswer {
  readonly status: number
  readonly body: string | AsyncIterable<string>
  readonly type?: string
}

export async function respond(response: ServerResponse, answer: HttpAnswer): Promise<void> {
  const { status, body, type = 'application/json' } = answer
  response.writeHead(status, { 'content-type': type })
  if (typeof body === 'string') {
    response.end(body)
    return
  }
  response.flushHeaders()
  // The caller may disconnect.
  await pipeline(Readable.from(body), response).catch(() => undefined)
}

export const text = (body: string, status = 200): HttpAnswer => ({ status, body, type: 'text/plain' })
export const json = (value: unknown, status = 200): HttpAnswer => ({ status, body: JSON.stringify(value) })

export const failed = (status: number, reason: string, message: string): HttpAnswer =>
  json(
    { kind: 'Status', apiVersion: 'v1', metadata: {}, status: 'Failure', message, reason, code: status },
    status,
  )
