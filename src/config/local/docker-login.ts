/** Reads registry passwords from Docker's config.json or Podman's auth.json. */
import * as z from 'zod'
import { Secret } from '../../core/base/secret.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { parseReference, type RegistryPasswords } from '../../host/os/images/registry/reference.ts'

export interface RegistryLogin {
  readonly registry: string | null
  readonly username: string | undefined
}

const entrySchema = z.object({ auth: z.string(), username: z.string(), password: z.string() }).partial()
const configSchema = z.object({ auths: z.record(z.string(), entrySchema) })

/** Also recognises a damaged file, which must not be sent as a password because it has other registries' logins. */
export const isDockerConfig = (text: string): boolean => /"(auths|credHelpers|credsStore)"\s*:/.test(text)

export function dockerPasswords(text: string, { registry, username }: RegistryLogin): RegistryPasswords {
  const auths = configSchema.safeParse(jsonOrNull(text)).data?.auths ?? {}
  const passwords = new Map<string, Secret<string>>()

  for (const [address, entry] of Object.entries(auths)) {
    // The path of a URL names no repository: Docker lists Docker Hub as https://index.docker.io/v1/.
    const [host, ...pathSegments] = address.replace(/^https?:\/\/([^/]*).*/, '$1').split('/')
    const path = pathSegments.join('/')
    if (parseReference(`${host}/any/image`)?.registry !== registry || passwords.has(path)) continue

    const credentials = entry.auth
      ? Buffer.from(entry.auth, 'base64').toString('utf8')
      : `${entry.username}:${entry.password ?? ''}`
    const password = credentials.startsWith(`${username}:`) ? credentials.slice(`${username}:`.length) : ''
    if (password !== '') passwords.set(path, new Secret(password))
  }
  return passwords
}

export function missingPasswordReason(text: string, { registry, username }: RegistryLogin): string {
  if (jsonOrNull(text) === null) return 'is not valid JSON'

  const noPasswordReason = `contains no password for the user ${username} at ${registry}`
  if (/"(credHelpers|credsStore)"/.test(text)) {
    return `${noPasswordReason}, and muster runs no credential helpers`
  }
  return text.includes('"identitytoken"')
    ? `${noPasswordReason}, and muster uses no identity tokens`
    : noPasswordReason
}
