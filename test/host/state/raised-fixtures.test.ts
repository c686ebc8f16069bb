/** Starts the clusters that earlier releases left on disk, with their real keys, on the current core. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { BASE_FORMAT_LEVEL, levelOf } from '../../../src/core/base/levels.ts'
import { settingsOf } from '../../../src/core/old-formats/plan.ts'
import { createCrypto } from '../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../src/host/state/identity/identity.ts'
import { STATE_FORMAT } from '../../../src/host/state/state-format.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { type Actor, createWorld, planIn } from '../../core/harness.ts'
import { defined } from '../../defined.ts'
import { testDirectory } from '../../directories.ts'

const FIXTURES = join(import.meta.dirname, '../../fixtures')

/** Gives a machine that is off the identity and the state of a fixture. */
async function insertDisk(actor: Actor, fixture: string): Promise<void> {
  const directory = testDirectory()
  cpSync(fixture, directory, { recursive: true })
  const store = await openStateStore(directory, STATE_FORMAT)
  const loaded = store.load()
  const identity = await loadOrCreateIdentity(store)
  await store.close()
  if (loaded.kind !== 'state') throw new Error(`${fixture} holds no state`)

  const { id } = identity
  const publicKeys = { sealKey: identity.sealKey.publicKey, wireguardKey: identity.wireguard.publicKey }
  const { network, networkId, expect } = defined(loaded.value.genesis).genesis
  Object.assign(actor, {
    id,
    keys: { id, crypto: createCrypto(identity), ...publicKeys },
    settings: { ...actor.settings, network, networkId, expect },
    claim: { ...actor.claim, ...publicKeys },
    disk: { ...loaded.value, fingerprint: null },
  })
}

it.each([
  ['741021ba', 15, ['node-1', 'node-2']],
  ['level-16', 16, ['node-1', 'node-2']],
  ['ff7c959e', 16, ['node-1', 'node-2']],
  ['067b2902', 16, ['node-1']],
  ['level-17', 17, ['server', 'agent']],
  ['level-18', 18, ['server']],
])(
  'the cluster of fixture %s, which was switched off at format level %i, starts and is raised with its settings intact',
  async (fixture, level, machines) => {
    const world = await createWorld({ count: machines.length, off: () => true })
    for (const [i, name] of machines.entries())
      await insertDisk(world.actor(i), join(FIXTURES, fixture, name))
    const stored = defined(world.actor(0).disk?.certified).plan
    expect(levelOf(stored)).toBe(level)

    for (const actor of world.actors) {
      world.switchOn(actor)
      world.dispatch(actor, { kind: 'os', observed: null })
    }
    world.until(() => world.actors.every((actor) => planIn(actor).plan.level === BASE_FORMAT_LEVEL))

    for (const actor of world.actors) {
      expect(planIn(actor).plan).toMatchObject({ raisedFrom: level, members: stored.members })
      expect(planIn(actor).plan.settings).toEqual(settingsOf(stored))
      expect(STATE_FORMAT.parse(actor.disk).certified).toEqual(planIn(actor))
    }
  },
)
