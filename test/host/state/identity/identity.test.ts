import { execFileSync } from 'node:child_process'
import { readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { privateKeyFromProtobuf } from '@libp2p/crypto/keys'
import { pino } from 'pino'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { wrapInEnvelope } from '../../../../src/host/state/envelope.ts'
import type { Identity } from '../../../../src/host/state/identity/crypto.ts'
import { loadOrCreateIdentity } from '../../../../src/host/state/identity/identity.ts'
import { openStateStore, type StateStore } from '../../../../src/host/state/store.ts'
import { testDirectory } from '../../../directories.ts'

const format = { version: 1, parse: (value: unknown) => value }
let directory: string
let store: StateStore<unknown>

beforeEach(async () => {
  directory = testDirectory()
  store = await openStateStore(directory, format)
})
afterEach(() => store?.close())

async function restart(): Promise<void> {
  await store.close()
  store = await openStateStore(directory, format)
}

const secretsOf = (identity: Identity): Uint8Array[] => [
  identity.privateKeyProtobuf.reveal(),
  identity.sealKey.privateKey.reveal(),
  identity.wireguard.privateKey.reveal(),
]

describe('a machine’s identity key', () => {
  it('is generated once, and is the same at every start', async () => {
    const first = await loadOrCreateIdentity(store)
    await store.save({ some: 'state' })
    await restart()
    const second = await loadOrCreateIdentity(store)
    expect(second.id).toBe(first.id)
    expect(secretsOf(second)).toEqual(secretsOf(first))
    expect(second.sealKey.publicKey).toEqual(first.sealKey.publicKey)
    expect(second.wireguard.publicKey).toEqual(first.wireguard.publicKey)
  })

  it('stays the same if the daemon restarts before saving any cluster state', async () => {
    const first = await loadOrCreateIdentity(store)
    await restart()
    expect(store.load().kind).toBe('fresh')
    expect((await loadOrCreateIdentity(store)).id).toBe(first.id)
  })

  it('is an Ed25519 key that libp2p can load, and yields a libp2p peer ID', async () => {
    const identity = await loadOrCreateIdentity(store)
    expect(identity.id).toMatch(/^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/)
    expect(privateKeyFromProtobuf(identity.privateKeyProtobuf.reveal()).type).toBe('Ed25519')
  })

  it('comes with a WireGuard key pair whose public key matches the output of `wg pubkey`', {
    tags: ['wireguard-tools'],
  }, async () => {
    const { wireguard } = await loadOrCreateIdentity(store)
    const input = Buffer.from(wireguard.privateKey.reveal()).toString('base64')
    const output = execFileSync('wg', ['pubkey'], { input, encoding: 'utf8' }).trim()
    expect(output).toBe(Buffer.from(wireguard.publicKey).toString('base64'))
  })

  it('is readable by its owner only', async () => {
    await loadOrCreateIdentity(store)
    expect(statSync(join(directory, 'identity')).mode & 0o777).toBe(0o600)
  })

  it('is redacted in JSON, util.inspect and log output', async () => {
    const identity = await loadOrCreateIdentity(store)
    const lines: string[] = []
    pino({}, { write: (line: string) => lines.push(line) }).info({ identity })
    const printed = [
      JSON.stringify(identity),
      inspect(identity, { depth: 9, showHidden: true }),
      ...lines,
    ].join()
    expect(printed).toContain('[secret]')
    for (const secret of secretsOf(identity)) {
      for (const form of ['hex', 'base64', 'base64url'] as const) {
        expect(printed).not.toContain(Buffer.from(secret).toString(form).slice(0, 20))
      }
      expect(printed).not.toContain([...secret.slice(0, 6)].join(','))
    }
  })
})

describe('loading a machine’s identity key', () => {
  it('fails and suggests `muster reset` if the key file is missing but a state file exists', async () => {
    await loadOrCreateIdentity(store)
    await store.save({ some: 'state' })
    await rm(join(directory, 'identity'))
    await restart()
    await expect(loadOrCreateIdentity(store)).rejects.toMatchObject({
      code: 'MUSTER_E_IDENTITY_DAMAGED',
      message: expect.stringContaining('missing'),
      hint: expect.stringContaining('muster reset'),
    })
  })

  it('fails with MUSTER_E_IDENTITY_DAMAGED instead of generating a new key if the key file is truncated or has a flipped bit', async () => {
    await loadOrCreateIdentity(store)
    const path = join(directory, 'identity')
    const intact = readFileSync(path)
    for (let length = 0; length < intact.length; length++) {
      writeFileSync(path, intact.subarray(0, length))
      await expect(loadOrCreateIdentity(store), `${length} bytes`).rejects.toMatchObject({
        code: 'MUSTER_E_IDENTITY_DAMAGED',
      })
      expect(readFileSync(path)).toHaveLength(length)
    }
    for (let at = 0; at < intact.length; at++) {
      const bytes = Buffer.from(intact)
      bytes[at] = (bytes[at] ?? 0) ^ (1 << (at & 7))
      writeFileSync(path, bytes)
      await expect(loadOrCreateIdentity(store), `byte ${at}`).rejects.toMatchObject({
        code: 'MUSTER_E_IDENTITY_DAMAGED',
      })
    }
  })
})

it.each([
  ['is too large', (path: string) => truncateSync(path, 2 ** 27), 'MUSTER_E_IDENTITY_DAMAGED'],
  [
    'has invalid content',
    (path: string) => writeFileSync(path, wrapInEnvelope('MUSTERID', 1, Buffer.of(1))),
    'MUSTER_E_IDENTITY_DAMAGED',
  ],
  [
    'is from a newer release',
    (path: string) => writeFileSync(path, wrapInEnvelope('MUSTERID', 2, Buffer.of(1))),
    'MUSTER_E_STATE_NEWER',
  ],
])('an identity file that %s is not replaced by a new identity', async (_, change, code) => {
  await loadOrCreateIdentity(store)
  const path = join(directory, 'identity')
  change(path)
  const { ino, size } = statSync(path)

  await expect(loadOrCreateIdentity(store)).rejects.toMatchObject({ code })
  expect(statSync(path)).toMatchObject({ ino, size })
})
