/** Reads the webhook settings under `muster.events:`. */

import { Secret } from '../../core/base/secret.ts'
import type { FileValue } from '../../host/base/files/read.ts'
import type { SectionInputs } from '../merging/merged-config.ts'
import { readConfigFile, resolveRelativeToFile } from '../reading/config-files.ts'
import { extractSecret } from '../reading/pasted-text.ts'
import { readableSecretWarning } from '../reading/secrecy.ts'
import { type EVENT_FORMATS, SIGNING_KEY_LENGTH_MIN } from './event-keys.ts'
import type { FileInputs } from './optional-files.ts'

export type EventFormat = (typeof EVENT_FORMATS)[number]

export interface EventSettings {
  /** The webhook URL. It is secret, because chat services let anyone who knows the URL post. */
  readonly url: Secret<string>
  /** The signing key, or null if events are sent unsigned. */
  readonly key: FileValue<Secret<string>> | null
  readonly format: EventFormat
}

const KEY_FILE_BYTES_MAX = 4_096

export function readEventSettings({ muster, errors, optionalFiles }: FileInputs): EventSettings | null {
  const { webhook, key_file: keyFile, format: configuredFormat } = muster.values.events ?? {}
  if (webhook === undefined) {
    const orphanedKey = keyFile === undefined ? 'format' : 'key_file'
    const hasWebhookOptions = (keyFile ?? configuredFormat) !== undefined
    if (!hasWebhookOptions) return null

    const hint = 'set webhook to the URL that receives the events'
    errors.push({ ...muster.locationOf(`events.${orphanedKey}`), message: 'needs webhook too', hint })
    return null
  }

  const format = configuredFormat ?? inferWebhookFormat(webhook, keyFile !== undefined)
  if (isNtfyTopicMissing(webhook, format)) {
    const hint = 'write the URL as in the ntfy app on your phone: https://ntfy.sh/TOPIC'
    errors.push({
      ...muster.locationOf('events.webhook'),
      message: 'the webhook URL has no ntfy topic after the host name',
      hint,
    })
    return null
  }

  if (format === 'json' && keyFile === undefined) {
    errors.push({
      ...muster.locationOf('events.webhook'),
      message: 'needs key_file too',
      hint:
        unsupportedServiceHint(webhook) ??
        'JSON webhooks are signed: generate a key with `openssl rand -hex 32`, and set key_file to its path. No key is needed if you set format to ntfy or slack',
    })
    return null
  }

  const url = new Secret(webhookEndpoint(webhook, format))
  if (keyFile === undefined) return { url, key: null, format }
  const key = optionalFiles.add('to send alerts', (findings) =>
    readSigningKey(keyFile, { muster, ...findings }),
  )
  return { url, key, format }
}

export const isNtfyTopicMissing = (webhook: string, format: EventFormat): boolean =>
  format === 'ntfy' && new URL(webhook).pathname === '/'

const DISCORD_HOST = /^(?:[a-z]+\.)?discord(?:app)?\.com$/

/** Infers the payload format from the webhook URL, because chat services accept only their own format. */
export function inferWebhookFormat(webhook: string, hasKey: boolean): EventFormat {
  const { hostname } = new URL(webhook)
  const isChat = ['hooks.slack.com', 'hooks.slack-gov.com', 'chat.googleapis.com'].includes(hostname)
  if (isChat || DISCORD_HOST.test(hostname)) return 'slack'
  return hostname === 'ntfy.sh' && !hasKey ? 'ntfy' : 'json'
}

/** Returns the URL to post to. Discord accepts Slack's format only below the URL that its users copy. */
export function webhookEndpoint(webhook: string, format: EventFormat): string {
  const url = new URL(webhook)
  if (format !== 'slack' || !DISCORD_HOST.test(url.hostname) || /\/slack\/?$/.test(url.pathname)) {
    return webhook
  }
  url.pathname = url.pathname.replace(/\/?$/, '/slack')
  return url.href
}

const UNSUPPORTED_SERVICES: Readonly<Record<string, RegExp>> = {
  'Microsoft Teams workflows': /\.(?:logic\.azure|powerplatform)\.com$/,
  Telegram: /^api\.telegram\.org$/,
  PagerDuty: /\.pagerduty\.com$/,
  Pushover: /^api\.pushover\.net$/,
}

/** Returns advice if the URL belongs to a service that expects a format of its own, and otherwise null. */
export function unsupportedServiceHint(webhook: string): string | null {
  const { hostname } = new URL(webhook)
  const [service] = Object.entries(UNSUPPORTED_SERVICES).find(([, hosts]) => hosts.test(hostname)) ?? []
  if (service === undefined) return null
  return `muster has no message format for ${service}, so alerts can be lost even if a test succeeds. Use ntfy, a Slack-compatible receiver, or a program that converts the events`
}

function readSigningKey(keyFile: string, { muster, errors, warnings }: SectionInputs): Secret<string> | null {
  const location = muster.locationOf('events.key_file')
  const file = resolveRelativeToFile(location.file, keyFile)
  const source = readConfigFile(file, false, errors, location, KEY_FILE_BYTES_MAX)
  if (source === null) return null

  const key = extractSecret(source.text)
  if (key === null || key.length < SIGNING_KEY_LENGTH_MIN) {
    const message =
      key === null
        ? 'has several lines, but must contain only the key'
        : `does not contain a key of at least ${SIGNING_KEY_LENGTH_MIN} characters`
    errors.push({
      file,
      line: null,
      key: null,
      message,
      hint: '`openssl rand -hex 32` generates a suitable key',
    })
    return null
  }

  if (source.isWorldReadable) warnings.push(readableSecretWarning(file, 'the key that signs events'))
  return new Secret(key)
}
