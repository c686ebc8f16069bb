/**
 * The fake receivers reject what the real ones reject, according to ntfy's server source and the chat services'
 * developer documentation.
 */

import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server } from 'node:http'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { EventFormat } from '../../../src/config/local/events.ts'
import { Secret } from '../../../src/core/base/secret.ts'
import { acceptedAnswer, refusedAnswer } from '../../../src/core/plan/commands.ts'
import { startEventDelivery } from '../../../src/features/alerts/delivery.ts'
import { buildWebhookPayload, type EventDocument } from '../../../src/features/alerts/webhook-payload.ts'
import type { TestError } from '../../../src/features/sealed-settings/serve.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { testDirectory } from '../../directories.ts'
import { historyOfThree, readyStatus } from '../../host/api/fixtures.ts'

type Answer = readonly [status: number, text: string]
type Receiver = (request: IncomingMessage, body: string) => Answer

interface Shown {
  readonly title: string
  readonly priority: number
  readonly tags: readonly string[]
  readonly message: string
}

const decoded = (header: string): string =>
  header.replace(/=\?UTF-8\?B\?([^?]*)\?=/g, (_, text: string) =>
    Buffer.from(text, 'base64').toString('utf8'),
  )

const ntfy =
  (shown: Shown[]): Receiver =>
  ({ headers, url }, body) => {
    if (!/^\/[-_A-Za-z0-9]{1,64}$/.test(url ?? '')) return [404, '{"code":40401,"error":"page not found"}']
    const priority = Number(headers['x-priority'] ?? 3)
    if (!(priority >= 1 && priority <= 5)) return [400, '{"code":40007,"error":"invalid priority parameter"}']
    if (Buffer.byteLength(body) > 4_096) return [400, '{"code":40014,"error":"attachments not allowed"}']
    const text = (name: string): string => decoded(String(headers[name] ?? ''))
    shown.push({ title: text('x-title'), priority, tags: text('x-tags').split(','), message: body })
    return [200, '{"event":"message"}']
  }

/** Slack wants `text`, and Google Chat refuses any key that it does not know. */
const chat =
  (texts: string[]): Receiver =>
  ({ headers }, body) => {
    if (!String(headers['content-type']).startsWith('application/json')) return [400, 'invalid_payload']
    const { text, ...unknown } = JSON.parse(body) as { text?: string }
    if (text === undefined || text === '') return [400, 'no_text']
    if (Object.keys(unknown).length > 0) return [400, 'Invalid JSON payload received. Unknown name']
    texts.push(text)
    return [200, 'ok']
  }

let server: Server
let directory: string
let receiver: Receiver

beforeEach(async () => {
  directory = testDirectory()
  server = createServer(async (request, response) => {
    let body = ''
    for await (const piece of request) body += String(piece)
    const [status, text] = receiver(request, body)
    response.writeHead(status).end(text)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
})
afterEach(() => {
  server?.closeAllConnections()
  server?.close()
})

/** Sends a test alert, as `muster events test` does. */
async function test(format: EventFormat, path = '/shop'): Promise<{ ok: boolean; message: string }> {
  const address = server.address()
  const port = typeof address === 'object' ? address?.port : 0
  const delivery = startEventDelivery({
    clock: SYSTEM_CLOCK,
    directory,
    status: readyStatus,
    history: historyOfThree,
    outages: () => [],
    webhook: () => ({
      url: new Secret(`http://127.0.0.1:${port}${path}`),
      key: null,
      format,
      origin: { caFile: null, env: {} },
    }),
    deliveredByOthers: async () => new Set<string>(),
    log: () => undefined,
  })
  const answer = await delivery
    .test()
    .then(acceptedAnswer, ({ message, hint }: TestError) => refusedAnswer(message, hint))
  await delivery.stop()
  return answer
}

const event = (changes: Partial<EventDocument> = {}): EventDocument => ({
  apiVersion: 'muster/v1',
  id: 'a:plan:31',
  at: '2026-01-02T03:04:05.678Z',
  event: 'rollout.halted',
  severity: 'error',
  message: 'rack-2 failed: <!channel> a & b @here\nX-Priority: 5',
  hint: 'see `muster rollout status`',
  cluster: { id: 'a', network: 'shop-12' },
  machine: { id: 'x', name: 'rack-1' },
  lost: 0,
  ...changes,
})

describe('a test alert', () => {
  it('is sent to ntfy with a title and low priority', async () => {
    const shown: Shown[] = []
    receiver = ntfy(shown)
    expect(await test('ntfy')).toMatchObject({
      ok: true,
      message: expect.stringMatching(/^127\.0\.0\.1:\d+ answers with 200: \{"event":"message"\}$/),
    })
    expect(shown).toEqual([
      {
        title: 'shop-12: test',
        priority: 2,
        tags: ['white_check_mark'],
        message: 'this is a test: rack-1 can send you its events',
      },
    ])
  })

  it('is sent to a chat webhook with only the `text` key', async () => {
    const texts: string[] = []
    receiver = chat(texts)
    expect(await test('slack')).toMatchObject({ ok: true, message: expect.stringContaining('200: ok') })
    expect(texts).toEqual(['shop-12: test\nthis is a test: rack-1 can send you its events'])
  })

  it('fails with the HTTP status, the first line of the response and a hint if the webhook rejects the request', async () => {
    receiver = chat([])
    expect(await test('json')).toMatchObject({
      ok: false,
      message: expect.stringContaining('answers with 400: no_text'),
      hint: expect.stringContaining('its format'),
    })
    receiver = () => [404, 'no_service\nand much more']
    expect((await test('slack')).message).toMatch(/answers with 404: no_service$/)
  })

  it('shows an answer of indented JSON on one line, and a 202 without text as it is', async () => {
    receiver = () => [400, JSON.stringify({ error: { message: 'API key not valid' } }, null, 2)]
    expect((await test('slack')).message).toMatch(/400: { "error": { "message": "API key not valid" } }$/)
    receiver = () => [202, '']
    expect(await test('slack')).toMatchObject({
      ok: true,
      message: expect.stringMatching(/answers with 202$/),
    })
  })
})

describe('untrusted text in an alert', () => {
  it('is truncated to 2,000 characters for a Slack webhook', () => {
    const textOf = (changes: Partial<EventDocument>): string =>
      JSON.parse(buildWebhookPayload('slack', event(changes)).body).text
    expect(textOf({ message: '&lt;', hint: '`a && b`' })).toContain('&amp;lt;\n`a && b`')
    for (const piece of ['x', '<', '𝄞']) {
      const text = textOf({ message: piece.repeat(2_048) })
      expect(text.length).toBeLessThanOrEqual(2_000)
      expect(text).toMatch(/(?:x|&lt;|𝄞)…$/u)
    }
  })

  it('cannot inject ntfy headers, and is truncated at a character boundary', () => {
    const { headers, body } = buildWebhookPayload(
      'ntfy',
      event({ message: 'ü'.repeat(4_000), cluster: { id: null, network: 'Käse\r\nX-Email: a@b' } }),
    )
    const title = headers['x-title'] ?? ''
    expect(title).toMatch(/^[ -~]+$/)
    expect(decoded(title)).toBe('Käse X-Email: a@b: rollout halted')
    expect(Buffer.byteLength(body)).toBeLessThanOrEqual(4_096)
    expect(body).toMatch(/^ü+$/)
    expect(headers).toMatchObject({ 'x-priority': '4', 'x-tags': 'rotating_light' })
  })

  it.each(['json', 'ntfy', 'slack'] as const)(
    'has no control characters, bidirectional overrides or network tokens in the format %s',
    (format) => {
      const text = `first\b \x1b[31msecond \u202ethird muster1${'x'.repeat(60)}`
      const { body } = buildWebhookPayload(format, event({ message: text, hint: text }))
      expect(body.split('first second third [secret]')).toHaveLength(3)
    },
  )

  it('cannot create links or mentions in a chat message', () => {
    const { text } = JSON.parse(buildWebhookPayload('slack', event()).body)
    expect(text).toBe(
      'shop-12: rollout halted\nrack-2 failed: &lt;!channel&gt; a & b @\u200bhere X-Priority: 5\nsee `muster rollout status`',
    )
  })
})
