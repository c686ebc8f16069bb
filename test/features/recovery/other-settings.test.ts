import { expect, it } from 'vitest'
import { digest, nodeId } from '../../../src/core/base/ids.ts'
import { MAX_FORMAT_LEVEL } from '../../../src/core/base/levels.ts'
import { heartbeatSchema, webhookSchema } from '../../../src/features/alerts/api.ts'
import { type NewCluster, restoreOtherSettings } from '../../../src/features/recovery/other-settings.ts'

const WEBHOOK = { url: 'https://ntfy.sh/shop-12', key: null, format: 'ntfy' } as const
const SAVED = {
  labels: [{ key: nodeId('anna'), label: 'laptop' }],
  bucketUrl: 'https://s3.example.org/backups/shop-12',
  webhook: WEBHOOK,
}
const webhook: NewCluster['webhook'] = {
  name: 'webhook',
  schema: webhookSchema,
  value: () => null,
  changeTo: () => ({ name: 'webhook', replaces: null, value: { id: digest('1'.repeat(64)), copies: [] } }),
}
const NEW: NewCluster = {
  plan: { level: MAX_FORMAT_LEVEL },
  webhook,
  heartbeat: {
    name: 'heartbeat',
    schema: heartbeatSchema,
    value: () => null,
    changeTo: () => ({ ...webhook.changeTo(WEBHOOK), name: 'heartbeat' }),
  },
  hasBucket: true,
  isDrill: false,
  keepsSettings: false,
}
const withWebhook = (url: string) => ({ webhook: { ...webhook, value: () => ({ ...WEBHOOK, url }) } })

it.each<[string, Partial<NewCluster>, string[], string[]]>([
  ['restores the key labels and the webhook', {}, ['config', 'sealed-setting'], []],
  [
    'names a bucket that the new cluster lacks',
    { hasBucket: false },
    ['config', 'sealed-setting'],
    ['the bucket'],
  ],
  ['keeps the new cluster’s own webhook', withWebhook('https://ntfy.sh/new'), ['config'], ['the webhook']],
  ['does not restore the same webhook twice', withWebhook(WEBHOOK.url), ['config'], []],
  ['leaves out the webhook with --keep-settings', { keepsSettings: true }, ['config'], ['the webhook']],
  ['gives a drill no webhook', { isDrill: true }, ['config'], ['the webhook']],
  [
    'names what format level 16 cannot store',
    { plan: { level: 16 } },
    [],
    ['the labels of the keys', 'the webhook'],
  ],
])('a recovery %s', (_, differences, verbs, lost) => {
  const { commands, unrestoredItems: missing } = restoreOtherSettings(SAVED, { ...NEW, ...differences })
  expect([commands.map(({ verb }) => verb), missing.map(({ what }) => what)]).toEqual([verbs, lost])
})

it('a recovery restores the revoked keys and the heartbeat, or names them if the format level is 17', () => {
  const saved = { revokedKeys: [nodeId('stolen')], heartbeat: { url: 'https://ping.example.org/shop-12' } }
  expect(restoreOtherSettings(saved, NEW).commands).toMatchObject([
    { revoke: ['stolen'] },
    { name: 'heartbeat' },
  ])
  expect(restoreOtherSettings(saved, { ...NEW, plan: { level: 17 } })).toMatchObject({
    commands: [],
    unrestoredItems: [{ what: 'the list of revoked keys' }, { what: 'the heartbeat' }],
  })
})
