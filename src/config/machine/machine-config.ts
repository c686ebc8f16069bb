/** Parses the machine settings of a cloud-config for muster's Debian image: accounts, name, time, files, network. */
import { posix } from 'node:path'
import * as z from 'zod'
import { type ConfigIssue, REPORTED_KEYS_MAX } from '../config-error.ts'
import { RECIPE_KEYS } from '../image/system-recipe.ts'
import { KAIROS_BLOCKS } from '../kairos/kairos.ts'
import { musterKeys } from '../merging/schema.ts'
import { ConfigDocument } from '../reading/document.ts'
import { containsToken } from '../reading/secrecy.ts'
import {
  checkBootCommands,
  IGNORED_CLOUD_KEYS,
  NO_SSH_IMPORT_HINT,
  UNSUPPORTED_KEYS,
} from './cloud-config-pitfalls.ts'
import { encryptionSchema } from './encryption.ts'
import { networkSchema } from './network.ts'
import {
  accountPassword,
  checkPasswords,
  chpasswdSchema,
  isShadowField,
  LOCKED_PASSWORD,
} from './password.ts'
import {
  flag,
  integerBetween,
  issueReporter,
  listSchema,
  macAddressSchema,
  mapSchema,
  misspellingHint,
  namedMapSchema,
  type ReportIssue,
  text,
  textMatching,
  textOr,
  UNKNOWN_KEY_MESSAGE,
  validatedText,
  zodIssueToConfigIssues,
} from './values.ts'

/** An authorized_keys line, which may start with options such as `from="…"`. Key data always starts with AAAA. */
const sshKey = textMatching(
  /^[^\n]*\b(ssh|ecdsa|sk)-\S+ AAAA[A-Za-z0-9+/]{40,}={0,2}( [^\n]*)?\n?$/,
  'is not a public SSH key',
  'copy the whole line of a file such as ~/.ssh/id_ed25519.pub; machines do not download keys from GitHub',
)

const oneOrMore = <Item extends z.ZodType>(item: Item) =>
  z.preprocess((value) => (typeof value === 'string' ? [value] : (value ?? [])), listSchema(item))

const account = mapSchema({
  name: text,
  gecos: text.optional(),
  groups: oneOrMore(text).optional(),
  primary_group: text.optional(),
  shell: text.optional(),
  sudo: oneOrMore(text).nullish(),
  uid: integerBetween(1, 60_000).transform(Number).optional(),
  system: flag.optional(),
  passwd: text.optional(),
  hashed_passwd: validatedText(
    isShadowField,
    'is not the hash of a password',
    'generate a hash with `openssl passwd -6`',
  ).optional(),
  plain_text_passwd: text.optional(),
  lock_passwd: flag.optional(),
  ssh_authorized_keys: oneOrMore(sshKey).optional(),
  ssh_import_id: oneOrMore(
    validatedText(
      (value) => value === 'None',
      'is not supported, so nobody could log in',
      NO_SSH_IMPORT_HINT,
    ),
  ).optional(),
})

export type Account = z.output<typeof account>

/** Normalises a `users` entry: expands a bare name, accepts dashes in keys, and drops the unsupported `default`. */
function normalizeUser(value: unknown): unknown {
  if (value === 'default') return null
  if (typeof value !== 'object' || value === null) return { name: value }
  return Object.fromEntries(Object.entries(value).map(([key, value]) => [key.replaceAll('-', '_'), value]))
}

const accounts = listSchema(z.preprocess(normalizeUser, account.nullable())).transform((users) =>
  users.filter((user) => user !== null),
)

/** Matches the template that makes a Kairos host name unique. It is removed, because muster adds its own suffix. */
const KAIROS_SUFFIX = /-?\{\{ *trunc 4 \.MachineID *\}\}$/

const hostName = textMatching(
  /^[a-z0-9]([a-z0-9-]{0,56}[a-z0-9])?$/,
  'cannot be the name of a machine',
  'use at most 58 lower-case letters, digits and dashes, and no dots',
)
const commonName = text.transform((value) => value.replace(KAIROS_SUFFIX, '')).pipe(hostName)
const namesByInterface = namedMapSchema(macAddressSchema, hostName).superRefine((names, context) => {
  const entries = Object.entries(names)
  for (const [index, [mac, name]] of entries.entries()) {
    if (entries.findIndex(([, other]) => other === name) < index) {
      issueReporter(context)(
        [mac],
        'has the same name as another MAC address',
        'list only one MAC address for each machine',
      )
    }
  }
})

/** The writable directories. config/debian/initramfs-tools/scripts/slots mounts everything else read-only. */
const WRITABLE_DIRECTORIES = [
  '/etc',
  '/home',
  '/oem',
  '/opt',
  '/root',
  '/run',
  '/srv',
  '/tmp',
  '/usr/local',
  '/var',
]

const writtenFile = mapSchema({
  path: validatedText(
    (value) => WRITABLE_DIRECTORIES.some((directory) => posix.normalize(value).startsWith(`${directory}/`)),
    'is not in a writable directory',
    `write an absolute path below ${WRITABLE_DIRECTORIES.join(', ')}; or build the file into the system`,
  ),
  content: z.union([text, z.instanceof(Uint8Array)], 'must be text: begin it with `content: |`').nullish(),
  encoding: text.optional(),
  owner: text.optional(),
  permissions: textMatching(/^(0o)?[0-7]{3,5}$/, 'is not a file mode', 'write it like "0644"').optional(),
  append: flag.optional(),
  defer: flag.optional(),
}).superRefine(({ content, permissions }, context) => {
  if (typeof content === 'string' && containsToken(content) && !isPrivateMode(permissions)) {
    issueReporter(context)(
      [],
      'has the token in a file that every account can read',
      'add `permissions: "0600"`',
    )
  }
})

/** Whether the `permissions` of a `write_files` entry deny read access to other users. */
export const isPrivateMode = (permissions = '0644'): boolean => Number(permissions.at(-1)) < 4

const commands = listSchema(
  z.union([text, listSchema(text)], 'is not a command: if it has a colon and a space, put it in quotes'),
)

const MACHINE_KEY_SCHEMAS = {
  users: accounts,
  ssh_authorized_keys: oneOrMore(sshKey),
  ssh_pwauth: flag,
  hostname: textOr(commonName, namesByInterface),
  groups: z.unknown(),
  chpasswd: chpasswdSchema,
  timezone: text,
  ntp: mapSchema({}),
  ca_certs: mapSchema({}),
  write_files: listSchema(writtenFile),
  bootcmd: commands,
  runcmd: commands,
  network: networkSchema,
  disk_encryption: encryptionSchema,
}
export const MACHINE_KEYS: readonly string[] = Object.keys(MACHINE_KEY_SCHEMAS)
const machineSchema = z.object(MACHINE_KEY_SCHEMAS).partial()

export type MachineConfig = z.output<typeof machineSchema>

export interface ParsedMachineConfig {
  readonly config: MachineConfig
  /** The cloud-config's OS settings as the user wrote them, before parsing. */
  readonly rawValues: Readonly<Record<string, unknown>>
}

/** Lists the top-level keys that muster does not support, each with a hint if one is known. */
function findUnsupportedKeys(document: ConfigDocument): { key: string; fix: string | null }[] {
  const supportedKeys = [...MACHINE_KEYS, ...RECIPE_KEYS, 'muster']
  const knownKeys = [...supportedKeys, ...KAIROS_BLOCKS, ...IGNORED_CLOUD_KEYS.keys()]
  const unknownKeys = [...new Set(document.topKeys())]
    .filter((key) => !knownKeys.includes(key))
    .slice(0, REPORTED_KEYS_MAX)
  const misplacedKeys = musterKeys().flatMap((key) =>
    unknownKeys.includes(key.split('.')[0] ?? '') ? `muster.${key}` : [],
  )

  return unknownKeys.map((key) => ({
    key,
    fix: UNSUPPORTED_KEYS.get(key) ?? misspellingHint(key, [...supportedKeys, ...misplacedKeys]),
  }))
}

export function readMachineFile(path: string, errors: ConfigIssue[]): ParsedMachineConfig {
  const document = ConfigDocument.read(path, errors)
  return document === null ? { config: {}, rawValues: {} } : readMachineConfig(document, errors)
}

/**
 * Parses the OS settings of a cloud-config. A top-level key with any error is dropped entirely, because applying only a
 * part of it, such as half of a command list, could do harm.
 */
function readMachineConfig(document: ConfigDocument, errors: ConfigIssue[]): ParsedMachineConfig {
  for (const { key, fix: hint } of findUnsupportedKeys(document)) {
    if (hint !== null) {
      errors.push({
        ...document.locationOf([key]),
        message: UNSUPPORTED_KEYS.has(key) ? 'cannot work in muster’s image' : UNKNOWN_KEY_MESSAGE,
        hint,
      })
    }
  }

  const rawValues = Object.fromEntries(
    Object.entries(MACHINE_KEY_SCHEMAS).flatMap(([key, schema]) => {
      const value = document.blockAsText(key, errors)
      if (value == null) return []
      const issues = schema.safeParse(value).error?.issues ?? []
      errors.push(...issues.flatMap((issue) => zodIssueToConfigIssues(issue, [key], document)))
      return issues.length === 0 ? [[key, value]] : []
    }),
  )
  return { config: machineSchema.parse(rawValues), rawValues }
}

export interface MachineReview extends ParsedMachineConfig {
  readonly document: ConfigDocument
  readonly errors: ConfigIssue[]
  readonly warnings: ConfigIssue[]
  /** The top-level keys that muster ignores. They may or may not be valid cloud-init keys. */
  readonly ignoredKeys: readonly string[]
}

/** Validates the machine settings before a build. These checks are stricter than the checks at boot. */
export function reviewMachineConfig(document: ConfigDocument): MachineReview {
  const errors: ConfigIssue[] = []
  const warnings: ConfigIssue[] = []

  const reportTo =
    (list: ConfigIssue[]): ReportIssue =>
    (path, message, hint) =>
      void list.push({ ...document.locationOf(path), message, hint })

  const { config, rawValues } = readMachineConfig(document, errors)
  const ignoredKeys = findUnsupportedKeys(document).flatMap(({ key, fix: hint }) =>
    hint === null ? key : [],
  )

  const warnIgnored = (path: readonly PropertyKey[], reason: string) =>
    reportTo(warnings)(path, 'has no effect in muster’s image', reason)

  for (const [key, reason] of IGNORED_CLOUD_KEYS) {
    if (document.topKeys().includes(key)) warnIgnored([key], reason)
  }
  for (const key of ignoredKeys) warnIgnored([key], 'use `packages`, `write_files` or `runcmd` instead')

  const defaultIndex = [rawValues.users].flat().indexOf('default')
  if (defaultIndex !== -1) {
    warnIgnored(
      ['users', defaultIndex],
      'there is no default account; `ssh_authorized_keys` at the top level are root’s',
    )
  }
  if (config.chpasswd?.expire === true) {
    warnIgnored(['chpasswd', 'expire'], 'a changed password lasts only until the next reboot')
  }

  if (
    flag.safeParse(document.blockAsText('disable_root', [])).data === true &&
    config.ssh_authorized_keys?.length
  ) {
    reportTo(errors)(
      ['disable_root'],
      'contradicts `ssh_authorized_keys` at the top level, which are root’s',
      'give those keys to an account in `users:`',
    )
  }
  if (document.topKeys().includes('disk_encryption') && document.blockAsText('disk_encryption', []) == null) {
    reportTo(errors)(['disk_encryption'], 'is empty', 'write true or false')
  }

  checkPasswords(rawValues, reportTo(errors), reportTo(warnings))
  checkBootCommands(config, reportTo(errors), reportTo(warnings))
  return { document, config, rawValues, errors, warnings, ignoredKeys }
}

/** Whether the configuration lets anyone log in, over SSH or at the console. */
export const hasLogin = ({ users = [], ssh_authorized_keys: keys = [], chpasswd }: MachineConfig): boolean =>
  (chpasswd?.users ?? []).some(({ password }) => password !== LOCKED_PASSWORD) ||
  keys.length > 0 ||
  users.some(
    (user) =>
      (user.ssh_authorized_keys ?? []).length > 0 ||
      (accountPassword(user) !== null && user.lock_passwd !== true),
  )
