/**
 * Creates and reads operator keys. A key file is an Ed25519 private key in PKCS #8 PEM format with mode 0600. The
 * public key is encoded as a libp2p peer ID.
 */
import { createPrivateKey, generateKeyPairSync, type KeyObject, sign as signBytes } from 'node:crypto'
import { closeSync, fstatSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { toSignedBytes } from '../../core/base/codec.ts'
import { errorCode } from '../../core/base/error-text.ts'
import type { Digest, NodeId } from '../../core/base/ids.ts'
import { type ClusterGeneration, generationStatement } from '../../core/generations/generation.ts'
import {
  type Command,
  commandSchema,
  commandStatement,
  type SignedCommand,
} from '../../core/plan/commands.ts'
import { createTlsCredentials, type KeyCredentials } from '../../host/api/remote/certificate.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { peerIdFromKey } from '../../host/state/identity/peer-id.ts'
import { CliError } from '../framework/errors.ts'

/** The size limit for a key file. A valid file has 119 bytes. */
const KEY_FILE_BYTES_MAX = 4_096

export interface OperatorKey {
  /** The public key, in the format of `muster.operators`. */
  readonly operator: NodeId
  /**
   * Signs a command. To limit replay attacks, the signature also covers the plan version (`index`) and the cluster
   * generation (`generation`), which changes with each disaster recovery.
   */
  sign(generation: Digest, command: Command, index: number): SignedCommand
  signGeneration(id: Digest): NonNullable<ClusterGeneration['operator']>
  /** Returns the TLS client credentials for the remote API. */
  credentials(): Promise<KeyCredentials>
}

export function makeOperatorKey(file: string): OperatorKey {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519')
  try {
    mkdirSync(dirname(file), { recursive: true, mode: 0o700 })
    writeFileSync(file, privateKey.export({ type: 'pkcs8', format: 'pem' }), { mode: 0o600, flag: 'wx' })
  } catch (error) {
    const exists = errorCode(error) === 'EEXIST'
    throw keyError(
      exists
        ? `${file} already exists`
        : `${file} cannot be written (${errorCode(error) ?? 'unknown reason'})`,
      exists ? 'name another file: a key is never overwritten' : 'name another file',
    )
  }

  return createOperatorKey(privateKey, peerIdFromKey(publicKey) as NodeId)
}

/** Reads a key file. Throws a CliError if the file is invalid or accessible to other users. */
export function readOperatorKey(file: string): OperatorKey {
  let privateKey: KeyObject
  const pem = readPrivateFile(file)
  try {
    privateKey = createPrivateKey(decodeText(pem).text ?? '')
  } catch {
    // Discard the parser's message, because it may quote the private key.
    throw keyError(`${file} is not a private key`, GENERATE_KEY_HINT)
  }

  const operator = peerIdFromKey(privateKey)
  if (operator === null) throw keyError(`${file} is not an Ed25519 key`, GENERATE_KEY_HINT)
  return createOperatorKey(privateKey, operator)
}

const GENERATE_KEY_HINT = 'generate a key with `muster operator new FILE`'

function readPrivateFile(file: string): Buffer {
  let fd: number
  try {
    fd = openSync(file, 'r')
  } catch (error) {
    throw keyError(`${file} cannot be read (${errorCode(error) ?? 'unknown reason'})`, GENERATE_KEY_HINT)
  }

  try {
    const stat = fstatSync(fd)
    if (!stat.isFile() || stat.size > KEY_FILE_BYTES_MAX) {
      throw keyError(`${file} is not a private key`, GENERATE_KEY_HINT)
    }
    if ((stat.mode & 0o077) !== 0) throw keyError(`${file} can be read by others`, `chmod 600 ${file}`)
    return readFileSync(fd)
  } finally {
    closeSync(fd)
  }
}

function createOperatorKey(privateKey: KeyObject, operator: NodeId): OperatorKey {
  let credentials: Promise<KeyCredentials> | null = null
  return {
    operator,
    sign: (generation, command, index) => {
      // Round-trip the command through JSON, so that the signature covers exactly what the daemon parses.
      const parsedCommand = commandSchema.parse(JSON.parse(JSON.stringify(command)))
      const bytes = toSignedBytes(commandStatement(generation, parsedCommand, index))
      return { operator, index, signature: new Uint8Array(signBytes(null, bytes, privateKey)) }
    },
    signGeneration: (id) => ({
      operator,
      signature: new Uint8Array(signBytes(null, toSignedBytes(generationStatement(id)), privateKey)),
    }),
    credentials: () => {
      credentials ??= createTlsCredentials(privateKey)
      return credentials
    },
  }
}

const keyError = (message: string, hint: string): CliError =>
  new CliError('MUSTER_E_OPERATOR_KEY', message, hint)
