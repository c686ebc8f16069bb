import { execFileSync } from 'node:child_process'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import {
  formatWireguardKey,
  wireguardKeys,
  wireguardPublicKey,
} from '../../../../src/host/state/identity/wireguard-keys.ts'

const random = fc.uint8Array({ minLength: 32, maxLength: 32 })

it('a WireGuard private key is clamped per RFC 7748 §5, without modifying the input', async () => {
  await fc.assert(
    fc.property(random, (bytes) => {
      const before = Uint8Array.from(bytes)
      const { privateKey } = wireguardKeys(bytes)
      expect((privateKey[0] ?? 0) & 7).toBe(0)
      expect((privateKey[31] ?? 0) & 0xc0).toBe(0x40)
      expect(privateKey.subarray(1, 31)).toEqual(bytes.subarray(1, 31))
      expect(bytes).toEqual(before)
    }),
  )
})

it('the derived WireGuard public key matches `wg pubkey`', async () => {
  await fc.assert(
    fc.property(random, (bytes) => {
      const { privateKey, publicKey } = wireguardKeys(bytes)
      const text = execFileSync('wg', ['pubkey'], {
        input: `${formatWireguardKey(privateKey)}\n`,
        encoding: 'utf8',
      })
      expect(formatWireguardKey(publicKey)).toBe(text.trim())
    }),
    { numRuns: 10 },
  )
})

it('WireGuard key generation rejects fewer than 32 random bytes', () => {
  expect(() => wireguardKeys(new Uint8Array(16))).toThrow(RangeError)
  expect(wireguardPublicKey(wireguardKeys(new Uint8Array(32)).privateKey)).toHaveLength(32)
})
