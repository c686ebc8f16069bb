/** Reads a registry password from Docker's config.json, which users may specify as `password_file`. */
import * as z from 'zod'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { parseReference } from '../../host/os/images/registry/reference.ts'

export interface Login {
  readonly registry: string | null
  readonly username: string | undefined
}

const entrySchema = z.object({ auth: z.string(), username: z.string(), password: z.string() }).partial()
const configSchema = z.object({ auths: z.record(z.string(), entrySchema) })

/**
 * Reads a registry password from Docker's config.json. Returns undefined if the text is not in that format. Returns
 * null if the file has no password for this login, for example because Docker uses a credential helper.
 */
export function dockerPassword(text: string, { registry, username }: Login): string | null | undefined {
  const auths = configSchema.safeParse(jsonOrNull(text)).data?.auths
  if (auths === undefined) return undefined
  for (const [address, entry] of Object.entries(auths)) {
    // Reduce the address to a host name, because Docker's config lists Docker Hub as https://index.docker.io/v1/.
    const host = address
      .replace(/^https?:\/\//, '')
      .replace(/\/.*/, '')
      .replace(/^index\.(?=docker\.io$)/, '')
    if (parseReference(`${host}/any/image`)?.registry !== registry) continue
    const both = entry.auth
      ? Buffer.from(entry.auth, 'base64').toString('utf8')
      : `${entry.username}:${entry.password ?? ''}`
    const password = both.startsWith(`${username}:`) ? both.slice(`${username}:`.length) : ''
    if (password !== '') return password
  }
  return null
}
