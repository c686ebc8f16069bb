import { afterAll, expect, it } from 'vitest'
import { errorsOf, makeFiles, muster, read } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())
const KEY = files.write('key', 'a key of sixteen characters or more')
const writeConfig = (events: string): string => files.write('events.yaml', muster(`events: {${events}}`))

it.each([
  ['"ntfy" for an ntfy.sh URL', 'webhook: "https://ntfy.sh/shop"', 'ntfy'],
  ['"ntfy" if `format` is ntfy', 'webhook: "https://push.example.org/shop?auth=QmVh", format: ntfy', 'ntfy'],
  ['"slack" for a Slack URL', 'webhook: "https://hooks.slack.com/services/T0/B0/x"', 'slack'],
  [
    '"slack" for a Slack URL even if `events.key_file` is set',
    `webhook: "https://hooks.slack.com/services/T0/B0/x", key_file: ${KEY}`,
    'slack',
  ],
  ['"slack" for a Discord /slack URL', 'webhook: "https://discord.com/api/webhooks/1/x/slack"', 'slack'],
  [
    '"slack" for a Google Chat URL',
    'webhook: "https://chat.googleapis.com/v1/spaces/A/messages?key=x&token=y"',
    'slack',
  ],
  ['"slack" if `format` is Slack', 'webhook: "https://chat.example.org/hooks/x", format: Slack', 'slack'],
  ['"json" for a generic URL', `webhook: "https://alerts.example.org/muster", key_file: ${KEY}`, 'json'],
  // A signing key implies that the receiver is a program that expects the JSON format.
  [
    '"json" for an ntfy.sh URL if `key_file` is set',
    `webhook: "https://ntfy.sh/shop", key_file: ${KEY}`,
    'json',
  ],
])('webhook alerts use the payload format %s', (_, events, format) => {
  expect(read([writeConfig(events)]).events?.format).toBe(format)
})

it.each([
  ['a JSON webhook but no `key_file`', 'webhook: "https://alerts.example.org/muster"', 'needs key_file too'],
  [
    'an ntfy URL without a topic',
    'webhook: "https://ntfy.sh"',
    'the webhook URL has no ntfy topic after the host name',
  ],
  ['`format` but no `webhook`', 'format: ntfy', 'needs webhook too'],
  ['`key_file` but no `webhook`', `key_file: ${KEY}`, 'needs webhook too'],
  [
    'an unknown `format`',
    'webhook: "https://ntfy.sh/shop", format: mail',
    'must be json, ntfy or slack, not "mail"',
  ],
])('configuration validation rejects an `events` block with %s', (_, events, message) => {
  expect(errorsOf([writeConfig(events)]).map((error) => error.message)).toEqual([message])
})

it('a webhook URL that is too long is rejected with an error that names the length limit', () => {
  const withLength = (length: number): string =>
    writeConfig(`webhook: "${'https://ntfy.sh/'.padEnd(length, 'x')}"`)
  expect(read([withLength(2_048)]).events?.format).toBe('ntfy')
  expect(errorsOf([withLength(2_049)]).map(({ message }) => message)).toEqual([
    'has more than 2048 characters',
  ])
})

it('an ntfy URL with a password is rejected with the form that ntfy expects', () => {
  const [error] = errorsOf([writeConfig('webhook: "https://anna:secret@ntfy.sh/shop"')])
  expect(error?.message).toContain('?auth=')
})

it('a Discord URL as copied gets /slack appended', () => {
  const url = 'https://discord.com/api/webhooks/1/x'
  expect(read([writeConfig(`webhook: "${url}"`)]).events?.url.reveal()).toBe(`${url}/slack`)
})
