/**
 * Posts an event to a webhook. If a key is configured, the request is signed in the style of Stripe's webhooks:
 *
 *     POST <URL>
 *     muster-event-id: <id>
 *     muster-signature: t=<seconds since 1970>,v1=<HMAC-SHA256 of "<t>.<body>" by the key, in hexadecimal>
 */

import { createHmac } from 'node:crypto'
import type { EventSettings } from '../../config/local/events.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import type { OriginOptions } from '../../host/downloads/origin.ts'
import { type ReceiverAnswer, sendToReceiver } from './receiver.ts'
import { buildWebhookPayload, type EventDocument } from './webhook-payload.ts'

export interface Webhook extends EventSettings {
  readonly origin: OriginOptions
}

/** Returns only the webhook's host for use in messages, because the rest of the URL may be a credential. */
export const receiverHost = ({ url }: Webhook): string => new URL(url.reveal()).host

/** Tells webhooks apart without storing their URLs. */
export const receiverId = ({ url, format }: Webhook): string =>
  sha256Hex(`${format} ${url.reveal()}`).slice(0, 8)

function signBody(key: string, body: string, now: number): string {
  const seconds = Math.floor(now / 1_000)
  const digest = createHmac('sha256', key).update(`${seconds}.${body}`).digest('hex')
  return `t=${seconds},v1=${digest}`
}

export async function postEvent(
  webhook: Webhook,
  event: EventDocument,
  now: number,
  signal: AbortSignal,
): Promise<ReceiverAnswer> {
  const key = webhook.key?.current
  if (key === null) throw new Error('the file in events.key_file is unusable, so the event cannot be signed')

  const { headers: formatHeaders, body } = buildWebhookPayload(webhook.format, event)
  const headers = {
    ...formatHeaders,
    ...(key && { 'muster-signature': signBody(key.reveal(), body, now) }),
    'muster-event-id': encodeURI(event.id),
    'content-length': Buffer.byteLength(body),
  }
  return await sendToReceiver(webhook.url.reveal(), { method: 'POST', headers, body, signal }, webhook.origin)
}
