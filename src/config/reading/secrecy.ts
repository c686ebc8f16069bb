/** Detects and redacts possible secrets in messages and cluster settings. */
import { isDeepStrictEqual } from 'node:util'
import type { HostProblem } from '../../core/base/problem.ts'
import type { K3sArguments } from '../../core/kubernetes/settings.ts'
import { readEdgevpnToken } from './edgevpn.ts'

/**
 * The longest value that an error message may quote. Longer values are hidden, because they could be tokens or keys.
 */
const QUOTED_LENGTH_MAX = 32

/** Whether a string might be a secret. False positives are preferred to leaks. */
export const mayBeSecret = (text: string): boolean =>
  text.length > QUOTED_LENGTH_MAX || text.includes('muster1')

/** Whether the text contains a network token, or a substantial part of one. */
export const containsToken = (text: string): boolean =>
  /muster1[1-9A-HJ-NP-Za-km-z]{24}/.test(text) || readEdgevpnToken(text.trim()) !== null

const SECRET_PLACEHOLDER = '[secret]'
/** Matches names of secrets, such as `--etcd-s3-secret-key`, `DB_PASSWORD` or `--vpn-auth`. */
const SECRET_NAME =
  /(^|[-_.])(secret|password|passwd|passphrase|token|credentials?|auth|(access|api|private|secret)[-_]?key)($|[-_.])/i
/** Matches names that refer to a file or an option instead of the secret itself, such as `--token-file`. */
const HARMLESS_NAME = /(file|path|dir|mode|ttl|url|encryption|provider)$/i

const isSecretName = (name: string): boolean => SECRET_NAME.test(name) && !HARMLESS_NAME.test(name)

/** Redacts passwords in URLs, as in `http://user:[secret]@proxy`. */
export const withoutPasswords = (text: string): string =>
  text.replace(/(:\/\/[^\s/@:]*:)[^\s/@]+@/g, `$1${SECRET_PLACEHOLDER}@`)

export function withoutSecrets<T extends Pick<K3sArguments, 'args' | 'env'>>(roleArgs: T): T {
  const args = roleArgs.args.map((argument, index) => {
    const [, name = '', value] = /^--?([^=]+)(?:=([\s\S]*))?$/.exec(argument) ?? []
    if (value !== undefined && value !== '' && isSecretName(name)) return `--${name}=${SECRET_PLACEHOLDER}`

    const previousArgument = roleArgs.args[index - 1] ?? ''
    const isValue =
      !argument.startsWith('-') && previousArgument.startsWith('-') && !previousArgument.includes('=')
    return isValue && isSecretName(previousArgument.replace(/^--?/, ''))
      ? SECRET_PLACEHOLDER
      : withoutPasswords(argument)
  })

  const env = Object.entries(roleArgs.env).map(([name, value]) => [
    name,
    value !== '' && isSecretName(name) ? SECRET_PLACEHOLDER : withoutPasswords(value),
  ])
  return { ...roleArgs, args, env: Object.fromEntries(env) }
}

export const containsSecrets = (roleArgs: Pick<K3sArguments, 'args' | 'env'>): boolean =>
  !isDeepStrictEqual(withoutSecrets(roleArgs), roleArgs)

/** Builds the warning for a world-readable file that contains a secret. */
export const readableSecretWarning = (file: string, secret: string): HostProblem => ({
  code: 'config.secret-readable',
  message: `${file} contains ${secret}, and every user of this machine can read it`,
  hint: `chmod 600 ${file}`,
})
