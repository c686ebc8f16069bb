/** Reads the `password_file` of a registry: a password, a service account's key, or Docker's or Podman's logins. */
import * as z from 'zod'
import { Secret } from '../../core/base/secret.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import type { RegistryPasswords } from '../../host/os/images/registry/reference.ts'
import type { ConfigLocation } from '../config-error.ts'
import { readConfigFile } from '../reading/config-files.ts'
import { extractSecret } from '../reading/pasted-text.ts'
import { readableSecretWarning } from '../reading/secrecy.ts'
import { dockerPasswords, isDockerConfig, missingPasswordReason, type RegistryLogin } from './docker-login.ts'
import type { FileFindings } from './optional-files.ts'

const PASSWORD_FILE_BYTES_MAX = 64 * 1024
const PASSWORD_FILE_HINT =
  'save only the password in a separate file, and set password_file to that file’s path'

const serviceAccountSchema = z.union([
  z.object({ type: z.literal('service_account') }),
  z.object({ private_key: z.string() }),
])

/** Matches JSON, XML, a quoted value, a line of .netrc, and an assignment. A password rarely looks like these. */
const STRUCTURED_TEXT = /^\[?\s*\{\s*["'}]|^<.*>$|^(["']).*\1$|^machine\s|^(password|token)\s*[:=]/i

export function readRegistryPasswords(
  file: string,
  login: RegistryLogin,
  location: ConfigLocation,
  { errors, warnings }: FileFindings,
): RegistryPasswords | null {
  const source = readConfigFile(file, false, errors, location, PASSWORD_FILE_BYTES_MAX)
  if (source === null) return null

  const warn = (message: string): void =>
    void warnings.push({
      code: 'config.ignored',
      message: `${file} ${message}`,
      hint: PASSWORD_FILE_HINT,
    })

  let passwords: RegistryPasswords
  if (isDockerConfig(source.text)) {
    passwords = dockerPasswords(source.text, login)
    if (passwords.size === 0) {
      warn(`is Docker’s config.json, but ${missingPasswordReason(source.text, login)}`)
      return null
    }
  } else {
    const accountKey = serviceAccountKey(source.text, login)
    const password = accountKey ?? extractSecret(source.text)
    if (password === null || password === '') {
      const message =
        password === null ? 'has several lines, but must contain only the password' : 'contains no password'
      errors.push({ file, line: null, key: null, message, hint: 'write only the password into the file' })
      return null
    }

    if (
      accountKey === null &&
      (STRUCTURED_TEXT.test(password) || password.startsWith(`${login.username}:`))
    ) {
      warn('seems to contain more than a password, but muster uses the whole line as the password')
    }
    passwords = new Map([['', new Secret(password)]])
  }

  if (source.isWorldReadable) warnings.push(readableSecretWarning(file, 'the password of a registry'))
  return passwords
}

/** Google's registries accept a whole key file as the password, as JSON or in base64. Returns it as one line. */
function serviceAccountKey(text: string, { username }: RegistryLogin): string | null {
  const json = jsonOrNull(text)
  if (serviceAccountSchema.safeParse(json).success) return JSON.stringify(json)

  const isBase64 = username === '_json_key_base64' && /^[A-Za-z0-9+/\s]+[=\s]*$/.test(text)
  return isBase64 ? text.replaceAll(/\s/g, '') : null
}
