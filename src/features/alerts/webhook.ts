/**
 * Posts an event to a webhook. If a key is configured, the request is signed in the style of Stripe's webhooks:
 *
 *     POST <URL>
 *     muster-event-id: <id>
 *     muster-signature: t=<seconds since 1970>,v1=<HMAC-SHA256 of "<t>.<body>" by the key, in hexadecimal>
 */

import { createHmac } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import type { EventFormat } from '../../config/local/events.ts'
import type { Secret } from '../../core/base/secret.ts'
import { sendRequest } from '../../host/base/outbound/http-request.ts'
import { viaProxy } from '../../host/base/outbound/proxies.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import { Redactor } from '../../host/observe/journal/redactor.ts'
import { type EventDocument, webhookPayload } from './webhook-payload.ts'

const ANSWER_MS = 15_000
const ANSWER_SHOWN = 200

export interface Webhook {
  readonly url: Secret<string>
  readonly key: Secret<string> | null
  readonly format: EventFormat
  readonly origin: OriginOptions
}

/** Returns only the webhook's host for use in messages, because the rest of the URL may be a credential. */
export const receiverHost = ({ url }: Webhook): string => new URL(url.reveal()).host

/** Redacts the parts of a webhook's URL after the host, which a receiver may quote in its response. */
export function withoutUrl(text: string, url: string): string {
  const { pathname, searchParams } = new URL(url)
  return new Redactor([pathname, ...pathname.split('/'), ...searchParams.values()]).redact(text)
}

function signature(key: string, body: string, now: number): string {
  const seconds = Math.floor(now / 1_000)
  const digest = createHmac('sha256', key).update(`${seconds}.${body}`).digest('hex')
  return `t=${seconds},v1=${digest}`
}

export interface WebhookAnswer {
  readonly status: number
  readonly text: string
}

export async function postEvent(
  hook: Webhook,
  event: EventDocument,
  now: number,
  ending: AbortSignal,
): Promise<WebhookAnswer> {
  const { headers, body } = webhookPayload(hook.format, event)
  const signal = AbortSignal.any([ending, AbortSignal.timeout(ANSWER_MS)])
  const signed = hook.key === null ? {} : { 'muster-signature': signature(hook.key.reveal(), body, now) }
  const answer = await post(
    hook,
    { ...headers, ...signed, 'muster-event-id': encodeURI(event.id) },
    body,
    signal,
  )
  return { status: answer.statusCode ?? 0, text: await firstLine(answer) }
}

export function refusalOfWebhook({ status }: WebhookAnswer): string | null {
  if (status >= 200 && status < 300) return null
  return `it answers with ${status}${status >= 300 && status < 400 ? ', a redirect, which muster does not follow' : ''}`
}

async function firstLine(answer: IncomingMessage): Promise<string> {
  try {
    for await (const piece of answer) return firstOf(String(piece))
  } catch {
    // Only the HTTP status matters, so an error in the body is ignored.
  }
  return ''
}

const firstOf = (text: string): string => (text.trim().split('\n')[0] ?? '').slice(0, ANSWER_SHOWN)

function post(
  { url, origin }: Webhook,
  own: Readonly<Record<string, string>>,
  body: string,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const address = new URL(url.reveal())
  const headers = { ...own, 'content-length': Buffer.byteLength(body) }
  return sendRequest(address, { method: 'POST', headers, body, signal }, origin).catch((cause: unknown) => {
    throw signal.aborted ? new Error(`no answer in time${viaProxy(address, origin.env)}`, { cause }) : cause
  })
}
