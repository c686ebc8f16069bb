/** An account's password. As in Kairos, `passwd` may be the password itself; cloud-init takes only a hash there. */
import * as z from 'zod'
import { flag, listOf, mapOf, matching, refusing, text } from './values.ts'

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

export const LOCKED = '!'

const change = z
  .strictObject(
    {
      name: matching(/^[^\s:]+$/, 'is not the name of an account', 'write it as in `users:`'),
      password: matching(/^[^\n]*\n*$/, 'has several lines', 'write one password').optional(),
      type: z.enum(['text', 'hash', 'RANDOM'], 'must be text or hash').optional(),
    },
    'must be a map of `name`, `password` and `type`',
  )
  .transform(({ name, password, type }, context) => {
    if (password === undefined || type === 'RANDOM')
      refusing(context)(
        [],
        'would show a new random password on the screen at each boot',
        'write a password, or its hash',
      )
    else if (type !== 'text' && !isShadowField(password))
      refusing(context)(
        [],
        'is not the hash of a password',
        'make one with `openssl passwd -6`, or add `type: text`',
      )
    const { hashed_passwd: hash = LOCKED, plain_text_passwd: plain } = passwordOf({ passwd: password }) ?? {}
    return { name, password: plain ?? hash, type: plain === undefined ? 'hash' : 'text' }
  })

const line = matching(/:/, 'has no colon', 'write NAME:PASSWORD')
  .transform((given): z.input<typeof change> => {
    const [name = '', ...rest] = given.split(':')
    const password = rest.join(':')
    return { name: name.trim(), password, type: /^R(ANDOM)?$/.test(password) ? 'RANDOM' : 'text' }
  })
  .pipe(change)

/** In the form with `users`. In a `list`, cloud-init would take `*` or a `$y$` hash for the password itself. */
export const chpasswdSchema = mapOf({
  expire: flag.optional(),
  users: listOf(change).nullish(),
  list: z.preprocess((given) => text.safeParse(given).data?.match(/\S.*/g) ?? given, listOf(line).nullish()),
}).transform(({ users, list, ...rest }) => ({ ...rest, users: [...(users ?? []), ...(list ?? [])] }))
