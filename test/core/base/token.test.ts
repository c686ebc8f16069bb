import { sha256 } from '@noble/hashes/sha2.js'
import { concatBytes, utf8ToBytes } from '@noble/hashes/utils.js'
import * as fc from 'fast-check'
import { base58btc } from 'multiformats/bases/base58'
import { describe, expect, test } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import {
  deriveKeys,
  encodeToken,
  makeToken,
  parseToken,
  pinToken,
  rendezvousKey,
  rotatedToken,
  TokenError,
  type TokenIssue,
  tokenFromEdgeVpn,
} from '../../../src/core/base/token.ts'

const SECRET = Uint8Array.from({ length: 32 }, (_, i) => i)
const PIN = 'ab'.repeat(32)
const token = () => makeToken(SECRET, 3, 'shop-12', null)

/** Encodes an arbitrary token body with a valid checksum. */
const textOf = (body: Uint8Array): string =>
  `muster1${base58btc.baseEncode(concatBytes(body, sha256(concatBytes(utf8ToBytes('muster1'), body)).slice(0, 4)))}`
const bodyOf = (version: number, expected: number, name: string, rest: Uint8Array = new Uint8Array()) =>
  concatBytes(
    Uint8Array.of(version),
    SECRET,
    Uint8Array.of(expected >> 8, expected & 255, name.length),
    utf8ToBytes(name),
    rest,
  )

function errorOf(run: () => unknown): TokenIssue {
  try {
    run()
  } catch (error) {
    if (!(error instanceof TokenError)) throw error
    expect(error.code).toBe('MUSTER_E_TOKEN')
    expect(error.message).not.toBe('')
    expect(error.hint).not.toBe('')
    return error.issue
  }
  throw new Error('it is a token')
}

const anyLabel = fc.stringMatching(/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/)
const anyToken = fc
  .tuple(
    fc.uint8Array({ minLength: 32, maxLength: 32 }),
    fc.option(fc.integer({ min: 1, max: 512 })),
    anyLabel,
    fc.option(fc.uint8Array({ minLength: 32, maxLength: 32 })),
  )
  .map(([secret, expected, network, pin]) =>
    makeToken(secret, expected, network, pin === null ? null : digest(Buffer.from(pin).toString('hex'))),
  )

describe('a network token', () => {
  test('is unchanged after encoding and parsing, for any content', async () => {
    await fc.assert(
      fc.property(anyToken, (made) => {
        const read = parseToken(encodeToken(made))
        expect(read.secret.reveal()).toEqual(made.secret.reveal())
        expect({ ...read, secret: null }).toEqual({ ...made, secret: null })
      }),
    )
  })

  test('is encoded as a known reference string if its secret, cluster size and network name have fixed test values', () => {
    expect(encodeToken(token())).toBe(
      'muster1UxaSmnpDSo2RwC3PYK4VWBK38eLakvmRmtob4EeTmK1K1SXxSam3Xjxu3yJcFSc',
    )
  })

  test('is parsed despite surrounding whitespace', () => {
    expect(parseToken(`  ${encodeToken(token())}\n`).network).toBe('shop-12')
  })

  test('fails its checksum if any one character is changed', async () => {
    await fc.assert(
      fc.property(anyToken, fc.nat(), fc.nat(), (made, at, by) => {
        const text = encodeToken(made)
        const alphabet = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz'
        const place = 7 + (at % (text.length - 7))
        const old = alphabet.indexOf(text[place] ?? '')
        const other = alphabet[(old + 1 + (by % 57)) % 58] ?? ''
        const errors: TokenIssue[] = ['checksum']
        expect(errors).toContain(
          errorOf(() => parseToken(text.slice(0, place) + other + text.slice(place + 1))),
        )
      }),
    )
  })

  test('never makes the parser throw anything but a TokenError, even if the token is random text', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.string(),
          fc.string().map((rest) => `muster1${rest}`),
        ),
        (text) => {
          try {
            parseToken(text)
          } catch (error) {
            expect(error).toBeInstanceOf(TokenError)
          }
        },
      ),
    )
  })

  test('never makes the parser throw anything but a TokenError, even if the payload is random bytes with a valid checksum', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (body) => {
        try {
          parseToken(textOf(Uint8Array.from([1, ...body])))
        } catch (error) {
          expect(error).toBeInstanceOf(TokenError)
        }
      }),
    )
  })

  test('hides its secret when converted to a string or JSON', () => {
    const shown = `${token().secret} ${JSON.stringify(token())}`
    expect(shown).toContain('[secret]')
    expect(shown).not.toContain('0,1,2')
  })
})

describe('network token validation', () => {
  test.each<[string, string, TokenIssue]>([
    ['an empty string', '', 'not-a-token'],
    ['a token of another program', 'b3RwOgogIGRodDo=', 'not-a-token'],
    ['the bare prefix "muster1"', 'muster1', 'truncated'],
    ['an overlong token', `muster1${'z'.repeat(600)}`, 'not-a-token'],
    ['a token with an invalid character', `${encodeToken(token())}0`, 'not-a-token'],
    ['a token without its last character', encodeToken(token()).slice(0, -1), 'checksum'],
    ['a token of a newer version', textOf(bodyOf(2, 3, 'shop')), 'version'],
    ['a token that expects too many machines', textOf(bodyOf(1, 513, 'shop')), 'expect'],
    ['a token with an invalid network name', textOf(bodyOf(1, 3, 'Shop_1')), 'network'],
    ['a token truncated inside the network name', textOf(bodyOf(1, 3, 'shop').slice(0, -1)), 'truncated'],
    ['a token truncated before the network name', textOf(bodyOf(1, 3, '').slice(0, -1)), 'truncated'],
    ['a token with a truncated cluster ID', textOf(bodyOf(1, 3, 'shop', new Uint8Array(16))), 'truncated'],
  ])('rejects %s, and gives the reason', (_what, text, issue) => {
    expect(errorOf(() => parseToken(text))).toBe(issue)
  })

  test('refuses to create a token with an invalid secret, cluster size, network name or cluster ID', () => {
    expect(errorOf(() => makeToken(new Uint8Array(31), 3, 'shop', null))).toBe('truncated')
    expect(errorOf(() => makeToken(SECRET, 0, 'shop', null))).toBe('expect')
    expect(errorOf(() => makeToken(SECRET, 1.5, 'shop', null))).toBe('expect')
    expect(errorOf(() => makeToken(SECRET, 3, '-shop', null))).toBe('network')
    expect(errorOf(() => pinToken(token(), PIN.slice(1)))).toBe('pin')
    expect(errorOf(() => pinToken(token(), PIN.toUpperCase()))).toBe('pin')
  })
})

describe('rotating the network token', () => {
  test('produces a pinned token with the same network ID and a new pre-shared key', () => {
    const { networkId, psk } = deriveKeys(token())
    const rotated = rotatedToken(token(), new Uint8Array(32).fill(9), digest(PIN), networkId)
    const read = parseToken(encodeToken(rotated))
    expect(read).toEqual(rotated)
    expect(read.pin).toBe(PIN)
    expect(deriveKeys(read).networkId).toBe(networkId)
    expect(deriveKeys(read).psk.reveal()).not.toEqual(psk.reveal())
  })
})

describe('a network token that is pinned to one cluster ID', () => {
  test('derives the same network ID and keys as the original token', () => {
    const pinned = parseToken(encodeToken(pinToken(token(), PIN)))
    expect(pinned.pin).toBe(PIN)
    expect(deriveKeys(pinned)).toEqual(deriveKeys(token()))
  })
})

test('the rendezvous key for peer discovery changes if the day, the network name or the token’s secret changes', () => {
  const keyOf = (made: ReturnType<typeof token>, day: number): string =>
    Buffer.from(rendezvousKey(made, day)).toString('hex')
  const other = makeToken(
    SECRET.map((byte) => byte ^ 1),
    3,
    'shop-12',
    null,
  )
  const all = [
    keyOf(token(), 20_000),
    keyOf(token(), 20_001),
    keyOf(other, 20_000),
    keyOf(makeToken(SECRET, 3, 'shop-13', null), 20_000),
    Buffer.from(deriveKeys(token()).psk.reveal()).toString('hex'),
  ]
  expect(new Set(all).size).toBe(all.length)
  expect(keyOf(pinToken(token(), PIN), 20_000)).toBe(all[0])
  expect(all[0]).toHaveLength(64)
})

describe('key derivation from a network token', () => {
  const bytes = (keys: ReturnType<typeof deriveKeys>): string =>
    [Buffer.from(keys.psk.reveal()).toString('hex'), keys.mdnsTag, keys.networkId].join(' ')

  test('gives the same keys for two tokens that differ only in the expected number of machines', () => {
    expect(bytes(deriveKeys(makeToken(SECRET, 5, 'shop-12', null)))).toBe(bytes(deriveKeys(token())))
  })

  test('gives different keys if either the secret or the network name differs', () => {
    const other = Uint8Array.from(SECRET, (byte) => byte ^ 1)
    const all = [token(), makeToken(other, 3, 'shop-12', null), makeToken(SECRET, 3, 'shop-13', null)]
    expect(new Set(all.map((made) => bytes(deriveKeys(made)))).size).toBe(3)
  })

  test('gives a pre-shared key, an mDNS tag and a network ID that all differ from each other', () => {
    const { psk, mdnsTag, networkId } = deriveKeys(token())
    const key = Buffer.from(psk.reveal()).toString('hex')
    expect(key).not.toBe(networkId)
    expect(mdnsTag).toMatch(/^_m[0-9a-f]{12}\._udp\.local$/)
    expect(networkId.slice(0, 12)).not.toBe(mdnsTag.slice(2, 14))
    expect(key.slice(0, 12)).not.toBe(mdnsTag.slice(2, 14))
  })

  test('gives a different network ID if a secret field of a Kairos (EdgeVPN) token differs', () => {
    const one = deriveKeys(tokenFromEdgeVpn(['a', 'b'], null, 'kairos')).networkId
    expect(deriveKeys(tokenFromEdgeVpn(['a', 'c'], null, 'kairos')).networkId).not.toBe(one)
    expect(deriveKeys(tokenFromEdgeVpn(['ab', ''], null, 'kairos')).networkId).not.toBe(one)
    expect(deriveKeys(tokenFromEdgeVpn(['a', 'b'], 3, 'kairos')).networkId).toBe(one)
  })
})
