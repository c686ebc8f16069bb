/** Loads or creates the rendezvous server's key. The key is persisted because its peer ID is part of the address. */
import { randomBytes } from 'node:crypto'
import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import type { PrivateKey } from '@libp2p/interface'
import { writeDurably } from '../../host/base/files/durable-file.ts'
import { readIfThere } from '../../host/state/store.ts'
import { storeErrorOf } from '../../host/state/store-errors.ts'

export async function loadOrCreateServerKey(path: string): Promise<PrivateKey> {
  try {
    const kept = await readIfThere(path)
    const text = kept === null ? randomBytes(32).toString('hex') : Buffer.from(kept).toString('latin1').trim()
    if (!/^[0-9a-f]{64}$/.test(text)) throw new Error('the file does not contain a key of 64 hex digits')
    if (kept === null) {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 })
      await writeDurably(path, text)
    }
    return await generateKeyPairFromSeed('Ed25519', Buffer.from(text, 'hex'))
  } catch (error) {
    throw storeErrorOf(error, `cannot load or save the key of this rendezvous server in ${path}`)
  }
}
