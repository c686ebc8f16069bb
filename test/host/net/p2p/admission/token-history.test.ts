import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { digest } from '../../../../../src/core/base/ids.ts'
import { Secret } from '../../../../../src/core/base/secret.ts'
import { deriveKeys, encodeToken, makeToken, rotatedToken } from '../../../../../src/core/base/token.ts'
import { readFormerKeys, saveFormerKeys } from '../../../../../src/host/net/p2p/admission/former-keys.ts'
import { FORMER_TOKEN_PROBLEM } from '../../../../../src/host/net/p2p/admission/former-token.ts'
import { TokenHistory } from '../../../../../src/host/net/p2p/admission/token-history.ts'
import { putFile, testDirectory, useEmptyDirectory } from '../../../../directories.ts'
import { eventually } from '../../../../eventually.ts'

const genesis = digest('a'.repeat(64))
const networkId = digest('b'.repeat(64))
const secret = new Uint8Array(32).fill(2)
const first = makeToken(new Uint8Array(32).fill(1), 3, 'shop-12', null)
const second = rotatedToken(first, secret, genesis, networkId)

const directory = useEmptyDirectory()

const joined = async () => {
  const token = new TokenHistory(first, networkId, directory)
  const network = { renew: vi.fn(async () => undefined), markTokenOutdated: vi.fn() }
  await token.join(network)
  return { token, network }
}

it('a machine uses the network token from its configuration if the token has never been rotated', async () => {
  const { token, network } = await joined()
  expect(token.newest()).toBe(first)
  expect(token.describeRotation()).toEqual({ generation: 0, token: null })
  expect(token.problems()).toEqual([])
  expect(network.renew).not.toHaveBeenCalled()
})

it('after a network token rotation, the old token’s key is kept so that members that missed the rotation can connect', async () => {
  const { token, network } = await joined()
  token.rotate({ generation: 1, genesis, secret: new Secret(secret) })
  expect(token.newest()).toEqual(second)
  expect(token.describeRotation()).toEqual({ generation: 1, token: encodeToken(second) })
  expect(token.problems()).toEqual([FORMER_TOKEN_PROBLEM])
  const { psk, mdnsTag } = deriveKeys(second)
  await eventually(() => expect(network.renew).toHaveBeenCalledWith(psk.reveal(), mdnsTag))
  const tags = [first, second].map((one) => deriveKeys(one).mdnsTag)
  await eventually(() => expect(readFormerKeys(directory).map((key) => key.mdnsTag)).toEqual(tags))
})

it('a machine marks its network token as outdated if it learns of a token rotation without receiving the new token', async () => {
  const { token, network } = await joined()
  token.rotate({ generation: 1, genesis, secret: null })
  expect(token.newest()).toBeNull()
  expect(token.keys().isOutdated).toBe(true)
  expect(token.describeRotation()).toEqual({ generation: 1, token: null })
  expect(network.markTokenOutdated).toHaveBeenCalledOnce()
})

it('the p2p network derives its keys from the new network token if the token was rotated before the network started', () => {
  const token = new TokenHistory(first, networkId, directory)
  token.rotate({ generation: 1, genesis, secret: new Secret(secret) })
  expect(token.keys().mdnsTag).toBe(deriveKeys(second).mdnsTag)
})

it('a daemon that sees several token rotations stores the key of each, for members that missed more than one', async () => {
  // Another test's unfinished write would disturb the shared directory.
  const own = testDirectory()
  const token = new TokenHistory(first, networkId, own)
  const tags = [deriveKeys(first).mdnsTag]
  for (const generation of [1, 2, 3]) {
    token.rotate({ generation, genesis, secret: new Secret(new Uint8Array(32).fill(10 + generation)) })
    tags.push(deriveKeys(token.newestKnown()).mdnsTag)
    await eventually(() => expect(readFormerKeys(own).at(-1)?.mdnsTag).toBe(tags.at(-1)))
  }
  expect(readFormerKeys(own).map((key) => key.mdnsTag)).toEqual(tags)
})

it('after a restart, an outdated token in the configuration displaces none of the eight newest keys', async () => {
  const own = testDirectory()
  const secretOf = (generation: number): Uint8Array => new Uint8Array(32).fill(10 + generation)
  const keys = [1, 2, 3, 4, 5, 6, 7, 8, 9].map((generation) => {
    const { psk, mdnsTag } = deriveKeys(rotatedToken(first, secretOf(generation), genesis, networkId))
    return { psk: psk.reveal(), mdnsTag }
  })
  const tags = keys.map(({ mdnsTag }) => mdnsTag)
  await saveFormerKeys(own, keys.slice(0, 8))

  const token = new TokenHistory(first, networkId, own)
  token.rotate({ generation: 9, genesis, secret: new Secret(secretOf(9)) })
  await eventually(() => expect(readFormerKeys(own).at(-1)?.mdnsTag).toBe(tags.at(-1)))
  expect(readFormerKeys(own).map(({ mdnsTag }) => mdnsTag)).toEqual(tags.slice(1))
})

it('a token rotation takes effect even if its key cannot be saved', async () => {
  const token = new TokenHistory(first, networkId, putFile(join(testDirectory(), 'not-a-directory'), ''))
  const network = { renew: vi.fn(async () => undefined), markTokenOutdated: vi.fn() }
  await token.join(network)

  token.rotate({ generation: 1, genesis, secret: new Secret(secret) })
  const { psk, mdnsTag } = deriveKeys(second)
  await eventually(() => expect(network.renew).toHaveBeenCalledWith(psk.reveal(), mdnsTag))
})
