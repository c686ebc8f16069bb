/** Sends an HTTPS request with a total timeout and a limit on the response size. */
import { type Agent, request } from 'node:https'

export interface HttpsRequest {
  readonly agent: Agent
  readonly method: string
  readonly url: string
  readonly headers?: Readonly<Record<string, string>>
  readonly user?: { readonly user: string; readonly password: string } | undefined
  readonly body: object | null
  readonly timeoutMs: number
  readonly bytesMax: number
}

export interface HttpsResponse {
  readonly status: number
  readonly text: string
}

export function sendRequest(options: HttpsRequest): Promise<HttpsResponse> {
  const { agent, method, url, headers = {}, user, body, timeoutMs, bytesMax } = options
  return new Promise((resolve, reject) => {
    const auth = user === undefined ? {} : { auth: `${user.user}:${user.password}` }
    const outgoing = request(url, { agent, method, headers, ...auth }, (incoming) => {
      const chunks: Buffer[] = []
      let size = 0
      incoming.on('data', (chunk: Buffer) => {
        size += chunk.length
        if (size > bytesMax) incoming.destroy(new Error('the response is too large'))
        else chunks.push(chunk)
      })
      incoming.on('error', fail)
      incoming.on('end', () => {
        clearTimeout(timer)
        resolve({ status: incoming.statusCode ?? 0, text: Buffer.concat(chunks).toString('utf8') })
      })
    })
    // Node.js' built-in timeout is only an idle timeout, so a timer enforces the total deadline.
    const timer = setTimeout(() => outgoing.destroy(new Error('no answer in time')), timeoutMs)

    const fail = (cause: Error): void => {
      clearTimeout(timer)
      reject(new Error(`${new URL(url).host}: ${cause.message}`, { cause }))
    }

    outgoing.on('error', fail)
    const text = body === null ? undefined : JSON.stringify(body)
    // Node.js does not add Content-Length to a DELETE request that has a body.
    if (text !== undefined) outgoing.setHeader('content-length', Buffer.byteLength(text))
    outgoing.end(text)
  })
}
