/** Formats an event for each kind of receiver. Text cannot inject control characters, headers, links or mentions. */

import type { EventFormat } from '../../config/local/events.ts'
import type { ClusterEvent } from '../../core/status/cluster-events.ts'
import { sanitizeDeep } from '../../host/base/sanitize.ts'

/** The JSON body of a webhook request. Its fields are a released interface. */
export interface EventDocument {
  readonly apiVersion: 'muster/v1'
  readonly id: string
  readonly at: string
  readonly event: ClusterEvent['event'] | 'test'
  readonly severity: ClusterEvent['severity']
  readonly message: string
  readonly hint: string
  readonly cluster: { readonly id: string | null; readonly network: string }
  readonly machine: { readonly id: string; readonly name: string }
  /** The number of undelivered events that were dropped since the last delivery. */
  readonly lost: number
}

export interface WebhookPayload {
  readonly headers: Readonly<Record<string, string>>
  readonly body: string
}

/** The maximum size of an ntfy message. ntfy turns longer messages into attachments (docs.ntfy.sh/publish). */
const NTFY_BYTES_MAX = 4_096
/** The maximum number of characters in a chat message. Discord rejects longer messages. */
const CHAT_LENGTH_MAX = 2_000

export function buildWebhookPayload(format: EventFormat, rawEvent: EventDocument): WebhookPayload {
  // An event can quote the output of a command or a pod, so it passes the same filter as text for a terminal.
  const event = sanitizeDeep(rawEvent)

  switch (format) {
    case 'json':
      return { headers: { 'content-type': 'application/json' }, body: JSON.stringify(event) }
    case 'ntfy':
      return ntfyPayload(event)
    case 'slack':
      return slackPayload(event)
  }
}

const EVENT_TITLES: Readonly<Record<EventDocument['event'], string>> = {
  'rollout.halted': 'rollout halted',
  'rollout.done': 'rollout finished',
  'quorum.lost': 'no leader',
  'quorum.regained': 'leader back',
  'server.lost': 'server unreachable',
  'server.back': 'server back',
  'server.replaced': 'server replaced',
  'problem.appeared': 'problem',
  'problem.gone': 'problem solved',
  'app.down': 'app down',
  'app.up': 'app up',
  'volume.failover': 'volume failed over',
  test: 'test',
}

const formatTitle = ({ cluster, event }: EventDocument): string =>
  `${cluster.network}: ${EVENT_TITLES[event]}`

/** ntfy's priorities and emoji tags (docs.ntfy.sh/publish). Priority 4 vibrates longer, and 2 makes no sound. */
const NTFY_STYLES = {
  error: { priority: '4', tag: 'rotating_light' },
  warning: { priority: '3', tag: 'warning' },
  info: { priority: '2', tag: 'white_check_mark' },
} as const

function ntfyPayload(event: EventDocument): WebhookPayload {
  const { priority, tag } = NTFY_STYLES[event.severity]
  return {
    headers: {
      'content-type': 'text/plain; charset=utf-8',
      'x-title': encodeHeaderValue(formatTitle(event)),
      // Use ntfy's `x-priority` header instead of `priority`, because some proxies set a `priority` header themselves.
      'x-priority': priority,
      'x-tags': tag,
    },
    body: truncateToBytes(formatBody(event), NTFY_BYTES_MAX),
  }
}

/**
 * Formats an event for Slack-compatible receivers. Only `text` is sent, because Google Chat accepts no other Slack key.
 * A zero-width space keeps Mattermost from turning words such as `@all` into mentions.
 */
function slackPayload(event: EventDocument): WebhookPayload {
  const text = `${formatTitle(event)}\n${formatBody(event)}`
    // Escape `&` only where it would start an entity, because Mattermost shows `&amp;` literally in code spans.
    .replace(/&(?=#?\w+;)/g, '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    .replace(/@(?=all|channel|here|everyone)/gi, '@\u200b')
  return {
    headers: { 'content-type': 'application/json; charset=utf-8' },
    body: JSON.stringify({ text: truncateForChat(text) }),
  }
}

/** Truncates a chat message without splitting an HTML entity or a surrogate pair. */
const truncateForChat = (text: string): string =>
  text.length <= CHAT_LENGTH_MAX
    ? text
    : `${text.slice(0, CHAT_LENGTH_MAX - 1).replace(/(?:&\w{0,3}|\p{Cs})$/u, '')}…`

const formatBody = ({ message, hint }: EventDocument): string =>
  hint === '' ? message : `${message}\n${hint}`

/** Encodes non-ASCII text for an HTTP header, as in RFC 2047. */
const encodeHeaderValue = (line: string): string =>
  /^[ -~]*$/.test(line) ? line : `=?UTF-8?B?${Buffer.from(line).toString('base64')}?=`

function truncateToBytes(text: string, maxBytes: number): string {
  const bytes = Buffer.from(text)
  if (bytes.length <= maxBytes) return text
  // With `stream`, the decoder omits a character that the cut has split.
  return new TextDecoder().decode(bytes.subarray(0, maxBytes - 3), { stream: true })
}
