/** Opens the stored formats that are new at format level 18. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parseToken } from '../../../src/core/base/token.ts'
import { heartbeatSchema } from '../../../src/features/alerts/api.ts'
import { openBackup } from '../../../src/features/backups/backup-file.ts'
import { SealedSetting } from '../../../src/features/sealed-settings/sealed-setting.ts'
import { testDirectory } from '../../directories.ts'
import { openFixtureState } from './fixture-state.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/level-18')
const HEARTBEAT = { url: 'http://127.0.0.1:8070/ping/shop' }
const REVOKED_KEYS = ['12D3KooWJALWNoUCPdvnLNBGqbssrhvQR1a1YdJtAXpxHTZ6PfpQ']

it('a server’s state of format level 18 has a valid certificate, the revoked key and the heartbeat URL', async () => {
  const { plan, context } = await openFixtureState(join(FIXTURE, 'server'))
  expect(plan).toMatchObject({ level: 18, revokedKeys: REVOKED_KEYS })
  expect(new SealedSetting('heartbeat', heartbeatSchema, context).value()).toEqual(HEARTBEAT)
})

it('a backup of format level 18 has the revoked key and the heartbeat URL', async () => {
  const token = parseToken(readFileSync(join(FIXTURE, 'token'), 'utf8').trim())
  const { settings } = await openBackup(
    join(FIXTURE, 'level-18.backup'),
    [token],
    testDirectory(),
    'the backup',
  )
  expect(settings?.other).toMatchObject({ revokedKeys: REVOKED_KEYS, heartbeat: HEARTBEAT })
})
