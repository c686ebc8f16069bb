/** Keys and signatures are from minisign 0.10. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import {
  type MinisignKey,
  parseSignature,
  parseSigningKey,
  verifySignature,
} from '../../../../src/host/os/images/minisign.ts'
import { SlotError } from '../../../../src/host/os/slot-engine.ts'
import { useSharedDirectory } from '../../../directories.ts'

const CONTENT = 'an image of an operating system\n'
const KEY = 'RWSNFKFKgT/3O9B9V+lUJ4VJAG/kGw5rZkVBrYBdsLrYiae12B8v+qHl'
const OTHER_KEY = 'RWTco73QE0m7bQvCn89eFqhVdwW1Be3QoRufnPh2H+GqqCPOV01mtwOe'
const SIGNATURE = `untrusted comment: signature from minisign secret key
RUSNFKFKgT/3O7xuph1sSqxBa43mXIULMWV8lahyTl4tenNIixOM8glXElCW+khrkhDbMBSE1i+65g6UGjMJxl9E32TiyDJXBwY=
trusted comment: muster test image 1.2
3jQQ4Q8LZ2t8ip1ghYBkWLUBJ9YiOybuF2zRnRtGO35HRixlSWU2ZI6N8BDytr9RknXPJGdwq6tHBpOTWMJ0Dw==
`
const LEGACY = `untrusted comment: signature from minisign secret key
RWSNFKFKgT/3OzgNUbTuTucTkBJfaEk/BEZ0khs0OvdTHS+QEsz/9/CeWgQKtAetC+BwgIWtsU8VPgB1k3nomA85JYl5vVmK8Qs=
trusted comment: timestamp:1795628322\tfile:image
uL+QZIsMS8usNn2v+bQ5ZUZSBKlEr2H//zoiY7NjkQUJGbd1vcn5IXaSnSy3TRFbuBPOysoywWiAjgFpFflEAw==
`

const directory = useSharedDirectory()
let image: string
beforeAll(async () => {
  image = join(directory, 'image')
  await writeFile(image, CONTENT)
})

function keyOf(text: string): MinisignKey {
  const key = parseSigningKey(text)
  if (key === null) throw new Error(`no key: ${text}`)
  return key
}

describe('a minisign signature', () => {
  it('is accepted, and its trusted comment is returned, if one of the trusted keys signed the file', async () => {
    const keys = [keyOf(OTHER_KEY), keyOf(KEY)]
    expect(await verifySignature(image, parseSignature(SIGNATURE), keys)).toBe('muster test image 1.2')
  })

  it('is parsed even with CRLF line endings, and a public key is parsed even with a leading comment line', () => {
    expect(parseSignature(SIGNATURE.replaceAll('\n', '\r\n')).keyId).toBe('3BF73F814AA1148D')
    expect(keyOf(`untrusted comment: minisign public key 3BF73F814AA1148D\n${KEY}\n`).id).toBe(
      '3BF73F814AA1148D',
    )
  })

  it.each([
    ['the signed file was modified', 'x', SIGNATURE, [KEY], /does not match/],
    ['its trusted comment was modified', CONTENT, SIGNATURE.replace('1.2', '1.3'), [KEY], /does not match/],
    ['the signing key is not trusted', CONTENT, SIGNATURE, [OTHER_KEY], /does not trust/],
    ['the list of trusted keys is empty', CONTENT, SIGNATURE, [], /does not trust/],
  ])('is rejected if %s', async (_, content, signature, keys, why) => {
    const path = join(directory, 'changed')
    await writeFile(path, content)
    const verified = verifySignature(path, parseSignature(signature), keys.map(keyOf))
    await expect(verified).rejects.toThrow(why)
    await expect(verified).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SIGNATURE' })
  })

  it('is rejected with an error that mentions "legacy" if the signature uses minisign’s legacy format', () => {
    expect(() => parseSignature(LEGACY)).toThrow(/legacy/)
  })

  it('is rejected if a single bit is flipped', async () => {
    const line = SIGNATURE.split('\n')[1] ?? ''
    const bytes = Buffer.from(line, 'base64')
    for (let bit = 10 * 8; bit < bytes.length * 8; bit += 37) {
      const changed = Buffer.from(bytes)
      changed.writeUInt8(changed.readUInt8(bit >> 3) ^ (1 << (bit & 7)), bit >> 3)
      const text = SIGNATURE.replace(line, changed.toString('base64'))
      await expect(verifySignature(image, parseSignature(text), [keyOf(KEY)])).rejects.toThrow(SlotError)
    }
  })

  it('is either parsed or rejected with a SlotError if it contains random text', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.string(),
          fc.string().map((text) => SIGNATURE + text),
        ),
        (text) => {
          parseSigningKey(text)
          try {
            parseSignature(text)
          } catch (error) {
            expect(error).toBeInstanceOf(SlotError)
          }
        },
      ),
    )
  })
})
