/** Parses account passwords. As in Kairos, `passwd` may be clear text, although cloud-init accepts only a hash. */
import * as z from 'zod'
import { flag, issueReporter, listSchema, mapSchema, type ReportIssue, text, textMatching } from './values.ts'

interface PasswordKeys {
  readonly passwd?: string | undefined
  readonly hashed_passwd?: string | undefined
  readonly plain_text_passwd?: string | undefined
}

const CRYPT_HASH = /^\$\S+\$\S+$/
/** Matches the /etc/shadow markers for a locked password: `*`, `!!`, `*LK*` or `!HASH`, but not `!Secret7`. */
const NO_PASSWORD = /^([*!]+(\$\S+\$\S+|[01x]|LK|NP|lock(ed)?|disabled|invalid|none)?[*!]*)?$/i

export const isShadowField = (value: string): boolean =>
  CRYPT_HASH.test(value.trim()) || NO_PASSWORD.test(value.trim())

/** Matches text that is not a usable password hash, but was probably not meant as a clear-text password either. */
const AMBIGUOUS_PATTERNS: readonly RegExp[] = [
  // A placeholder for "no password", such as `x` (as in /etc/passwd), `locked` or `!`, possibly in stray quotes.
  /^["'\\]*(x+|NP|LK|locked|disabled|none|null|false|[*!]+)["']*$/i,
  // A crypt(3) hash that is escaped, quoted, wrapped, part of a line of /etc/shadow, or lacks its first $.
  /(^|[^a-z0-9])\$(1|2[abxy]?|[3567]|g?y|md5|sha1|apr1|argon2i?d?)\\*\$/i,
  /^(1|2[abxy]?|[567]|g?y)\$\S+\$[./\w]{20}/,
  // An LDAP hash.
  /^\{(CRYPT|S?SHA|S?MD5|PBKDF2|ARGON2)[\w-]*\}/i,
  // A traditional 13-character DES crypt(3) hash. Only 16 different characters can occur in its last position.
  /^!*(?=.*[a-z])(?=.*[A-Z])[./0-9A-Za-z]{12}[.26AEIMQUYcgkosw]$/,
  // A template variable that was not expanded.
  /^(\$\{.*\}|\$\(.*\)|\$[A-Z_]+|\{\{.*\}\}|<[\w -]+>)$/,
]

const isAmbiguous = (value: string): boolean =>
  !isShadowField(value) && AMBIGUOUS_PATTERNS.some((pattern) => pattern.test(value.trim()))

/**
 * Returns an account's password under the cloud-init key for its form (hashed or clear text), without trailing
 * newlines. Returns null if the password is locked or unset.
 */
export function accountPassword({ passwd = '', ...explicitKeys }: PasswordKeys): PasswordKeys | null {
  const shadowField = (explicitKeys.hashed_passwd ?? (isShadowField(passwd) ? passwd : '')).trim()
  if (shadowField !== '') return CRYPT_HASH.test(shadowField) ? { hashed_passwd: shadowField } : null

  const plainPassword = (explicitKeys.plain_text_passwd ?? (isAmbiguous(passwd) ? '' : passwd)).replace(
    /\n+$/,
    '',
  )
  return plainPassword.trim() === '' ? null : { plain_text_passwd: plainPassword }
}

export const LOCKED_PASSWORD = '!'

const chpasswdUserSchema = z
  .strictObject(
    {
      name: textMatching(/^[^\s:]+$/, 'is not the name of an account', 'write it as in `users:`'),
      password: textMatching(/^[^\n]*\n*$/, 'has several lines', 'write one password').optional(),
      type: z.enum(['text', 'hash', 'RANDOM'], 'must be text or hash').optional(),
    },
    'must be a map of `name`, `password` and `type`',
  )
  .transform(({ name, password, type }, context) => {
    if (password === undefined || type === 'RANDOM') {
      issueReporter(context)(
        [],
        'would show a new random password on the screen at each boot',
        'write a password, or its hash',
      )
    } else if (type !== 'text' && !isShadowField(password)) {
      issueReporter(context)(
        [],
        'is not the hash of a password',
        'generate a hash with `openssl passwd -6`, or add `type: text`',
      )
    }

    const { hashed_passwd: hash = LOCKED_PASSWORD, plain_text_passwd: plainPassword } =
      accountPassword(
        isShadowField(password ?? '') ? { passwd: password } : { plain_text_passwd: password },
      ) ?? {}
    return { name, password: plainPassword ?? hash, type: plainPassword === undefined ? 'hash' : 'text' }
  })

const passwordInLine = (value: string): string => value.slice(value.indexOf(':') + 1)
const asLines = (value: unknown): unknown => text.safeParse(value).data?.match(/\S.*/g) ?? value

const chpasswdLineSchema = textMatching(/:/, 'has no colon', 'write NAME:PASSWORD')
  .transform((value): z.input<typeof chpasswdUserSchema> => {
    const [name = ''] = value.split(':')
    const password = isAmbiguous(passwordInLine(value)) ? LOCKED_PASSWORD : passwordInLine(value)
    return { name: name.trim(), password, type: /^R(ANDOM)?$/.test(password) ? 'RANDOM' : 'text' }
  })
  .pipe(chpasswdUserSchema)

/**
 * Converts `chpasswd.list` to `chpasswd.users`. In `chpasswd.list`, cloud-init would mistake the lock marker `*` or a
 * yescrypt hash for a clear-text password.
 */
export const chpasswdSchema = mapSchema({
  expire: flag.optional(),
  users: listSchema(chpasswdUserSchema).nullish(),
  list: z.preprocess(asLines, listSchema(chpasswdLineSchema).nullish()),
}).transform(({ users, list, ...otherKeys }) => ({
  ...otherKeys,
  users: [...(users ?? []), ...(list ?? [])],
}))

const rawPasswordsSchema = z.object({
  users: z.array(z.object({ passwd: z.string() }).catch({ passwd: '' })).catch([]),
  chpasswd: z.object({ list: z.preprocess(asLines, z.array(z.string())) }).catch({ list: [] }),
})

/**
 * Rejects passwords that look like placeholders or damaged hashes. This check runs when an image is built, but not at
 * boot, where such a password is only disabled. Rejecting it at boot would discard the whole `users` list, including
 * the SSH keys.
 */
export function checkPasswords(rawValues: unknown, refuse: ReportIssue, warn: ReportIssue): void {
  const { users, chpasswd } = rawPasswordsSchema.parse(rawValues)

  const refuseAmbiguous = (path: readonly (string | number)[], clearTextKey: string): void =>
    refuse(
      path,
      'looks like a placeholder, or a damaged or unsupported hash',
      `write the output of \`openssl passwd -6\` on one line, or "!" for no password; if this is the password itself, use ${clearTextKey}`,
    )

  for (const [index, { passwd }] of users.entries()) {
    const path = ['users', index, 'passwd']
    if (isAmbiguous(passwd)) {
      refuseAmbiguous(path, '`plain_text_passwd`')
    } else if (!isShadowField(passwd)) {
      warn(
        path,
        'is not a hash, so it is read as a clear-text password',
        'write the output of `openssl passwd -6`, or use `plain_text_passwd`',
      )
    }
  }

  for (const [index, entry] of chpasswd.list.entries()) {
    if (isAmbiguous(passwordInLine(entry))) {
      refuseAmbiguous(['chpasswd', 'list', index], '`chpasswd.users` with `type: text`')
    }
  }
}
