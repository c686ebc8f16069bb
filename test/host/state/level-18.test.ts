/** Opens the stored formats that are new at format level 18. */
import { cpSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { parseToken } from '../../../src/core/base/token.ts'
import { genesisRoot, verifyCertifiedPlan } from '../../../src/core/plan/plan.ts'
import { heartbeatSchema } from '../../../src/features/alerts/api.ts'
import { openBackup } from '../../../src/features/backups/backup-file.ts'
import { SealedSetting } from '../../../src/features/sealed-settings/sealed-setting.ts'
import { createCrypto } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../../src/host/state/state-format.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { testDirectory } from '../../directories.ts'

const FIXTURE = join(import.meta.dirname, '../../fixtures/level-18')
const HEARTBEAT = { url: 'http://127.0.0.1:8070/ping/shop' }
const REVOKED_KEYS = ['12D3KooWJALWNoUCPdvnLNBGqbssrhvQR1a1YdJtAXpxHTZ6PfpQ']

it('a server’s state of format level 18 has a valid certificate, the revoked key and the heartbeat URL', async () => {
  const directory = testDirectory()
  cpSync(join(FIXTURE, 'server'), directory, { recursive: true })
  const store = await openStateStore(directory, STATE_FORMAT)
  const loaded = store.load()
  const identity = await loadOrCreateIdentity(store)
  await store.close()
  const { certified, genesis } = loaded.kind === 'state' ? loaded.value : expect.fail(loaded.kind)
  if (certified === null || genesis === null) throw new Error('the state has no plan')
  const { plan } = certified
  const crypto = createCrypto(identity)
  expect(verifyCertifiedPlan(crypto, genesisRoot(crypto, genesis.genesis, plan.era), certified)).toBe(true)
  expect(plan).toMatchObject({ level: 18, revokedKeys: REVOKED_KEYS })
  const context = { self: identity.id, crypto, driver: { plan: () => plan } }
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
