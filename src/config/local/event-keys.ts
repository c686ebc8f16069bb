/** The syntax of the alert settings. */
import { checkedString, oneOf, text } from '../reading/values.ts'

export const EVENT_FORMATS = ['json', 'ntfy', 'slack'] as const
/** The minimum length of the signing key. Shorter keys could be guessed. */
export const SIGNING_KEY_LENGTH_MIN = 16
const WEBHOOK_URL_LENGTH_MAX = 2_048

export const eventKeys = () => ({
  webhook: checkedString('an http or https URL', webhookError),
  key_file: text('a path'),
  format: oneOf(EVENT_FORMATS, 'json, ntfy or slack'),
})

export function webhookError(value: string): string | null {
  if (value.length > WEBHOOK_URL_LENGTH_MAX) return `has more than ${WEBHOOK_URL_LENGTH_MAX} characters`

  const url = URL.canParse(value) ? new URL(value) : null
  if (url === null || !['http:', 'https:'].includes(url.protocol)) {
    return 'must be a URL that begins with https:// or http://'
  }
  return url.username === '' && url.password === ''
    ? null
    : 'must not contain a user name or password. ntfy expects them in ?auth=, into which `muster events webhook set --format ntfy` converts them'
}
