/** Lists muster's own secrets for log redaction: keys, tokens, and passwords from the configuration. */

import type { Secret } from '../../../core/base/secret.ts'
import { deriveKeys, encodeToken, type Token } from '../../../core/base/token.ts'
import type { FileValue } from '../../base/files/read.ts'
import { percentDecoded } from '../../base/percent-decoded.ts'
import { readS3Keys } from '../../base/s3/s3-keys.ts'
import type { Identity } from '../../state/identity/crypto.ts'
import { encodingsOfBytes, encodingsOfText } from './known-secrets.ts'

export interface SettingsWithPasswords {
  readonly k3s: { readonly externalDb: FileValue<Secret<string>> | null }
  readonly os: {
    readonly registries: ReadonlyMap<
      string,
      { readonly passwords: FileValue<ReadonlyMap<string, Secret<string>>> | null }
    >
  }
  readonly origin: { readonly proxies: Secret<Readonly<Record<string, string>>> }
  readonly backups: { readonly s3: { readonly credentialsFile: string } | null }
  readonly events: { readonly url: Secret<string>; readonly key: FileValue<Secret<string>> | null } | null
}

export function daemonSecrets(
  identity: Identity,
  tokens: readonly Token[],
  settings: SettingsWithPasswords,
): string[] {
  const keys = [identity.privateKeyProtobuf, identity.sealKey.privateKey, identity.wireguard.privateKey]
  // libp2p's key encoding ends with the 32-byte Ed25519 seed followed by the 32-byte public key.
  const seed = identity.privateKeyProtobuf.reveal().slice(-64, -32)
  return [
    ...[...keys.map((key) => key.reveal()), seed].flatMap(encodingsOfBytes),
    ...tokens.flatMap(tokenEncodings),
    ...passwordEncodings(settings),
  ]
}

export const tokenEncodings = (token: Token): string[] => [
  ...encodingsOfText(encodeToken(token)),
  ...encodingsOfBytes(token.secret.reveal()),
  ...encodingsOfBytes(deriveKeys(token).psk.reveal()),
]

/** Returns the encodings of the S3 credentials. The file is read on every call, because it can change at any time. */
export function passwordsInFiles({ backups }: Pick<SettingsWithPasswords, 'backups'>): string[] {
  if (backups.s3 === null) return []
  try {
    return Object.values(readS3Keys(backups.s3.credentialsFile)).flatMap((key) =>
      key === null ? [] : encodingsOfText(key),
    )
  } catch {
    return []
  }
}

export const passwordEncodings = (settings: SettingsWithPasswords): string[] =>
  configuredPasswords(settings).flatMap(encodingsOfText)

function configuredPasswords({ k3s, os, origin, events }: SettingsWithPasswords): string[] {
  const urls = [k3s.externalDb?.current?.reveal() ?? '', ...Object.values(origin.proxies.reveal())]
  const urlPasswords = urls
    .join(',')
    .split(',')
    .flatMap((url) => /(?:^|:\/\/)[^\s/@:]*:(?!\/\/)([^\s/]+)@/.exec(url)?.[1] ?? [])

  const registryPasswords = [...os.registries.values()].flatMap(({ passwords }) =>
    Array.from(passwords?.current?.values() ?? [], (password) => password.reveal()),
  )
  const webhookSecrets = [events?.url, events?.key?.current].flatMap((secret) => secret?.reveal() ?? [])
  return [
    ...urlPasswords.flatMap((text) => [text, percentDecoded(text)]),
    ...registryPasswords,
    ...webhookSecrets,
  ]
}
