/** Reads webhook URLs as their services show them. No request is sent. */
import { expect, it } from 'vitest'
import type { Context } from '../../../src/cli/framework/context.ts'
import { readWebhook } from '../../../src/features/alerts/cli/webhook.ts'

async function read(url: string, format?: 'ntfy' | 'slack') {
  const notes: string[] = []
  const context = { io: { env: { MUSTER_WEBHOOK_URL: url } }, printNote: (text: string) => notes.push(text) }
  return { ...(await readWebhook({ format }, context as unknown as Context)), notes }
}

it.each(['', '/', '/slack'])('a Discord URL that ends in "%s" gets Slack’s format at /slack', async (end) => {
  expect(await read(`https://discord.com/api/webhooks/1/x${end}?thread_id=2`)).toMatchObject({
    url: 'https://discord.com/api/webhooks/1/x/slack?thread_id=2',
    format: 'slack',
  })
})

it('the user name and password in an ntfy URL become its auth parameter', async () => {
  const auth = '?auth=QmFzaWMgZEdWemRIVnpaWEk2Wm1GclpYQmhjM04zYjNKaw'
  expect((await read('https://testuser:fake%70assword@ntfy.sh/shop')).url).toBe(`https://ntfy.sh/shop${auth}`)
  const selfHosted = 'https://testuser:fakepassword@push.example.org/shop'
  await expect(read(selfHosted)).rejects.toThrow('--format ntfy')
  expect((await read(selfHosted, 'ntfy')).url).toBe(`https://push.example.org/shop${auth}`)
})

it.each([
  ['Telegram', 'https://api.telegram.org/bot1:x/sendMessage'],
  ['Microsoft Teams', 'https://prod-1.westeurope.logic.azure.com:443/workflows/1'],
])('a URL of %s is named as unsupported, instead of asking for a signing key', async (service, url) => {
  const advice = expect.stringContaining(`no message format for ${service}`)
  await expect(read(url)).rejects.toMatchObject({ hint: advice })
  expect((await read(url, 'slack')).notes).toEqual([advice])
})
