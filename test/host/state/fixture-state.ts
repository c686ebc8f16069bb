/** Opens a state directory of test/fixtures. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { genesisRoot, verifyCommittedPlan } from '../../../src/core/plan/plan.ts'
import { createCrypto } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../../src/host/state/state-format.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { testDirectory } from '../../directories.ts'

/**
 * Loads a copy of the state, and verifies the certificate of its plan.
 * @param identityFile the identity for a fixture that has none
 * @returns the plan, and the context in which its sealed settings can be decrypted
 */
export async function openFixtureState(fixture: string, identityFile?: string) {
  const directory = testDirectory()
  cpSync(fixture, directory, { recursive: true })
  if (identityFile !== undefined) cpSync(identityFile, join(directory, 'identity'))
  const store = await openStateStore(directory, STATE_FORMAT)
  const loaded = store.load()
  const identity = await loadOrCreateIdentity(store)
  await store.close()
  const { certified, genesis } = loaded.kind === 'state' ? loaded.value : expect.fail(loaded.kind)
  if (certified === null || genesis === null) throw new Error('the state has no plan')
  const { plan } = certified
  const crypto = createCrypto(identity)
  expect(verifyCommittedPlan(crypto, genesisRoot(crypto, genesis.genesis, plan.era), certified)).toBe(true)
  return { plan, context: { self: identity.id, crypto, driver: { plan: () => plan } } }
}
