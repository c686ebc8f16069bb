/** An account's password. As in Kairos, `passwd` may be the password itself; cloud-init takes only a hash there. */

interface PasswordKeys {
  readonly passwd?: string | undefined
  readonly hashed_passwd?: string | undefined
  readonly plain_text_passwd?: string | undefined
}

const HASH = /^\$\S+\$\S+$/
/** What stands in /etc/shadow where no password works: `*`, `!!`, `*LK*`, or a hash behind `!`. Not `!Secret7`. */
const NO_PASSWORD = /^([*!]+(\$\S+\$\S+|[01x]|LK|NP|lock(ed)?|disabled|invalid|none)?[*!]*)?$/i

export const isShadowField = (given: string): boolean =>
  HASH.test(given.trim()) || NO_PASSWORD.test(given.trim())

/** The password under cloud-init's key for it, or null if none may work. A `|` block ends in a line break. */
export function passwordOf({ passwd = '', ...given }: PasswordKeys): PasswordKeys | null {
  const field = (given.hashed_passwd ?? (isShadowField(passwd) ? passwd : '')).trim()
  if (field !== '') return HASH.test(field) ? { hashed_passwd: field } : null
  const plain = (given.plain_text_passwd ?? passwd).replace(/\n+$/, '')
  return plain.trim() === '' ? null : { plain_text_passwd: plain }
}
