/** Formats an event for each kind of receiver. Text cannot inject headers, links or mentions. */
import type { EventFormat } from '../../config/local/events.ts'
import type { ClusterEvent } from '../../core/status/cluster-events.ts'

/** Its fields are released. */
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
  readonly lost: number
}

export interface WebhookPayload {
  readonly headers: Readonly<Record<string, string>>
  readonly body: string
}

/** Longer messages become attachments (docs.ntfy.sh/publish, limitations). */
const NTFY_BYTES_MAX = 4_096
/** Discord refuses more characters. */
const CHAT_MAX = 2_000

export function webhookPayload(format: EventFormat, event: EventDocument): WebhookPayload {
  switch (format) {
    case 'json':
      return { headers: { 'content-type': 'application/json' }, body: JSON.stringify(event) }
    case 'ntfy':
      return ofNtfy(event)
    case 'slack':
      return ofSlack(event)
  }
}

const TITLES: Readonly<Record<EventDocument['event'], string>> = {
  'rollout.halted': 'rollout halted',
  'rollout.done': 'rollout finished',
  'quorum.lost': 'no leader',
  'quorum.regained': 'leader back',
  'server.lost': 'server silent',
  'server.back': 'server back',
  'server.replaced': 'server replaced',
  'problem.appeared': 'problem',
  'problem.gone': 'problem solved',
  'app.down': 'app down',
  'app.up': 'app up',
  test: 'test',
}
const titleOf = ({ cluster, event }: EventDocument): string => `${cluster.network}: ${TITLES[event]}`

/** Priorities as in docs.ntfy.sh/publish: 4 rings longer, 2 is silent. Tags are names of emojis. */
const OF_NTFY = {
  error: { priority: '4', tag: 'rotating_light' },
  warning: { priority: '3', tag: 'warning' },
  info: { priority: '2', tag: 'white_check_mark' },
} as const

function ofNtfy(event: EventDocument): WebhookPayload {
  const { priority, tag } = OF_NTFY[event.severity]
  return {
    headers: {
      'content-type': 'text/plain; charset=utf-8',
      'x-title': headerText(titleOf(event)),
      // Some proxies set `priority` themselves.
      'x-priority': priority,
      'x-tags': tag,
    },
    body: withinBytes(textOf(event), NTFY_BYTES_MAX),
  }
}

/**
 * `text` is the only key that Google Chat takes too. Mattermost also turns plain words into mentions, which a
 * zero-width space prevents.
 */
function ofSlack(event: EventDocument): WebhookPayload {
  const text = `${titleOf(event)}\n${textOf(event)}`
    // Only where it would be read as an escape: in backticks Mattermost shows `&amp;&amp;` as it is.
    .replace(/&(?=#?\w+;)/g, '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    .replace(/@(?=all|channel|here|everyone)/gi, '@\u200b')
  return {
    headers: { 'content-type': 'application/json; charset=utf-8' },
    body: JSON.stringify({ text: withinChat(text) }),
  }
}

/** Cuts neither an escape nor a character in two. */
const withinChat = (text: string): string =>
  text.length <= CHAT_MAX ? text : `${text.slice(0, CHAT_MAX - 1).replace(/(?:&\w{0,3}|\p{Cs})$/u, '')}…`

const textOf = ({ message, hint }: EventDocument): string => (hint === '' ? message : `${message}\n${hint}`)

/** Encoded by RFC 2047 if it is not plain ASCII. */
function headerText(text: string): string {
  const line = text.replace(/\p{Cc}+/gu, ' ')
  return /^[ -~]*$/.test(line) ? line : `=?UTF-8?B?${Buffer.from(line).toString('base64')}?=`
}

function withinBytes(text: string, max: number): string {
  const bytes = Buffer.from(text)
  if (bytes.length <= max) return text
  return new TextDecoder().decode(bytes.subarray(0, max - 3), { stream: true })
}
