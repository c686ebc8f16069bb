import { statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import {
  type NetworkKey,
  readFormerKeys,
  saveFormerKeys,
} from '../../../../../src/host/net/p2p/admission/former-keys.ts'
import { useEmptyDirectory } from '../../../../directories.ts'

const directory = useEmptyDirectory()

const key = (n: number): NetworkKey => ({
  psk: Buffer.alloc(32, n),
  mdnsTag: `_m${n.toString(16).padStart(12, '0')}._udp.local`,
})

it('the keys derived from the last eight replaced network tokens are stored without duplicates, with mode 0600', async () => {
  expect(readFormerKeys(directory)).toEqual([])
  await saveFormerKeys(directory, [key(1), key(2), key(1)])
  expect(readFormerKeys(directory)).toEqual([key(1), key(2)])
  expect(statSync(join(directory, 'former-keys.json')).mode & 0o777).toBe(0o600)
  await saveFormerKeys(
    directory,
    Array.from({ length: 10 }, (_, n) => key(n)),
  )
  expect(readFormerKeys(directory)).toEqual(Array.from({ length: 8 }, (_, n) => key(n + 2)))
})

it('an invalid former-keys.json, which holds the keys of replaced network tokens, is read as empty', () => {
  writeFileSync(join(directory, 'former-keys.json'), '[{"psk":"short","mdnsTag":"x"}]')
  expect(readFormerKeys(directory)).toEqual([])
})
