/**
 * Loads a node's three key pairs, or generates them on the first start. They are never replaced automatically, because
 * a new identity would then run with the old node's data.
 */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { generateKeyPair, privateKeyFromProtobuf, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import * as z from 'zod'
import { decode, encode } from '../../../core/base/codec.ts'
import { nodeId } from '../../../core/base/ids.ts'
import { keySchema } from '../../../core/base/record.ts'
import { Secret } from '../../../core/base/secret.ts'
import { openEnvelope, wrapInEnvelope } from '../envelope.ts'
import { IDENTITY_FILE, readStateFileIfExists, type StateStore } from '../store.ts'
import { StoreError, toStoreError } from '../store-errors.ts'
import { type Identity, x25519PublicKey } from './crypto.ts'
import { wireguardKeys, wireguardPublicKey } from './wireguard-keys.ts'

const MAGIC = 'MUSTERID'
const VERSION = 1

const documentSchema = z.strictObject({
  ed25519: z.custom<Uint8Array>((value) => value instanceof Uint8Array && value.length <= 128, 'bytes'),
  seal: keySchema,
  wireguard: keySchema,
})
type IdentityDocument = z.infer<typeof documentSchema>

/** Returns the saved identity, or null if there is none. A damaged file is left untouched. */
export async function loadIdentity(directory: string): Promise<Identity | null> {
  const path = join(directory, IDENTITY_FILE)
  const bytes = await readStateFileIfExists(path).catch((error: unknown) => {
    throw toStoreError(error, `cannot read the identity ${path}`)
  })
  if (bytes === 'too-large') throw damagedIdentityError(path, 'it is too large')
  return bytes === null ? null : toIdentity(parseDocument(path, bytes))
}

/** Loads the identity, and creates one only if the node has no saved state. */
export async function loadOrCreateIdentity(
  store: Pick<StateStore<unknown>, 'directory' | 'load' | 'saveIdentity'>,
): Promise<Identity> {
  const saved = await loadIdentity(store.directory)
  if (saved !== null) return saved
  if (store.load().kind !== 'fresh') {
    throw damagedIdentityError(
      join(store.directory, IDENTITY_FILE),
      'it is missing, although the node has saved state',
    )
  }

  const document = await createDocument()
  await store.saveIdentity(wrapInEnvelope(MAGIC, VERSION, encode(document)))
  return toIdentity(document)
}

async function createDocument(): Promise<IdentityDocument> {
  return {
    ed25519: privateKeyToProtobuf(await generateKeyPair('Ed25519')),
    seal: new Uint8Array(randomBytes(32)),
    wireguard: wireguardKeys(randomBytes(32)).privateKey,
  }
}

function parseDocument(path: string, bytes: Uint8Array): IdentityDocument {
  const envelope = openEnvelope(MAGIC, VERSION, bytes)
  if (envelope.kind === 'newer') {
    throw new StoreError(
      'MUSTER_E_STATE_NEWER',
      `${path} has version ${envelope.version}, but this muster only supports versions up to ${VERSION}; the file was not modified`,
      'start the newer muster that wrote the file',
    )
  }
  if (envelope.kind === 'damaged') throw damagedIdentityError(path, envelope.reason)

  try {
    const document = documentSchema.parse(decode(envelope.body))
    if (privateKeyFromProtobuf(document.ed25519).type !== 'Ed25519') throw new Error('another type of key')
    return document
  } catch (error) {
    // Keep only the error's name, because a parser's message may quote the secret key bytes.
    throw damagedIdentityError(path, 'its checksum is right, but its content is invalid', {
      cause: errorNameOf(error),
    })
  }
}

const errorNameOf = (error: unknown): string => (error instanceof Error ? error.name : typeof error)

function toIdentity(document: IdentityDocument): Identity {
  return {
    id: nodeId(peerIdFromPrivateKey(privateKeyFromProtobuf(document.ed25519)).toString()),
    privateKeyProtobuf: new Secret(document.ed25519),
    sealKey: { publicKey: x25519PublicKey(document.seal), privateKey: new Secret(document.seal) },
    wireguard: {
      publicKey: wireguardPublicKey(document.wireguard),
      privateKey: new Secret(document.wireguard),
    },
  }
}

const damagedIdentityError = (path: string, reason: string, options?: ErrorOptions): StoreError =>
  new StoreError(
    'MUSTER_E_IDENTITY_DAMAGED',
    `the identity ${path} cannot be used: ${reason}`,
    'restore the original file, or create a new node identity with `muster reset`',
    {},
    options,
  )
