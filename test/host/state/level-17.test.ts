/** Opens the stored formats that are new at format level 17. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parseToken } from '../../../src/core/base/token.ts'
import { webhookSchema } from '../../../src/features/alerts/api.ts'
import { bucketSchema } from '../../../src/features/backups/api.ts'
import { openBackup } from '../../../src/features/backups/backup-file.ts'
import { SealedSetting } from '../../../src/features/sealed-settings/sealed-setting.ts'
import { testDirectory } from '../../directories.ts'
import { openFixtureState } from './fixture-state.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/level-17')
const BUCKET_URL = 'http://10.77.0.3:8333/backups/shop-12'
const WEBHOOK = {
  url: 'http://10.77.0.3:8070/topic-k7Qw9xB3nV',
  key: 'signing-Key-4hJ8sWp6dF',
  format: 'json',
}
const LABELS = [{ key: expect.stringMatching(/^12D3KooW/), label: 'laptop' }]

async function openState(name: string) {
  const { plan, context } = await openFixtureState(join(FIXTURE, name))
  const bucket = new SealedSetting('bucket', bucketSchema, context)
  return { plan, bucket, webhook: new SealedSetting('webhook', webhookSchema, context) }
}

it('a server’s state of format level 17 has the bucket, the webhook and the key labels', async () => {
  const { plan, bucket, webhook } = await openState('server')
  expect(plan).toMatchObject({ level: 17, labels: LABELS })
  expect(bucket.value()).toMatchObject({ url: BUCKET_URL, keys: { secret: 'first-Secret-8vQ2xLm4' } })
  expect(webhook.value()).toEqual(WEBHOOK)
})

it('an agent of format level 17 can decrypt its stored webhook, but no copy of the bucket', async () => {
  const { plan, bucket, webhook } = await openState('agent')
  const { id, sealed } = JSON.parse(readFileSync(join(FIXTURE, 'agent/webhook.json'), 'utf8'))
  expect(webhook.open({ id, sealed: Buffer.from(sealed, 'base64') })).toEqual(WEBHOOK)
  expect(plan.secrets.flatMap(({ copies }) => copies?.bucket ?? []).map((copy) => bucket.open(copy))).toEqual(
    [null],
  )
})

it('a backup of format level 17 has the webhook, the key labels and the bucket’s URL, without its credentials', async () => {
  const token = parseToken(readFileSync(join(FIXTURE, 'token'), 'utf8').trim())
  const { settings } = await openBackup(
    join(FIXTURE, 'level-17.backup'),
    [token],
    testDirectory(),
    'the backup',
  )
  expect(settings?.other).toEqual({ labels: LABELS, bucketUrl: BUCKET_URL, webhook: WEBHOOK })
})
