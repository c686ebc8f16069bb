/** The keys of a cloud-config that are about the machine, in muster's own Debian: accounts, name, time, files, network. */
import { posix } from 'node:path'
import * as z from 'zod'
import type { ConfigFault } from '../config-error.ts'
import { RECIPE_KEYS } from '../image/system-recipe.ts'
import { KAIROS_BLOCKS } from '../kairos/kairos.ts'
import { musterKeys } from '../merging/schema.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { holdsToken } from '../reading/secrecy.ts'
import { checkCommands, NEEDLESS_KEYS, WHAT_INSTEAD } from './cloud-habits.ts'
import { networkSchema } from './network.ts'
import { isShadowField, passwordOf } from './password.ts'
import {
  between,
  cardAddress,
  faultsOf,
  flag,
  listOf,
  mapOf,
  matching,
  named,
  oneOf,
  type Refuse,
  refusing,
  text,
  textThat,
  unknownKeys,
} from './values.ts'

/** Options such as `from="…"` may come first. Every public key begins with the length of its type: AAAA. */
const sshKey = matching(
  /^[^\n]*\b(ssh|ecdsa|sk)-\S+ AAAA[A-Za-z0-9+/]{40,}={0,2}( [^\n]*)?\n?$/,
  'is not a public SSH key',
  'copy the whole line of a file such as ~/.ssh/id_ed25519.pub; machines fetch no keys from GitHub',
)

const oneOrMore = <Item extends z.ZodType>(item: Item) =>
  z.preprocess((given) => (typeof given === 'string' ? [given] : (given ?? [])), listOf(item))

const accountName = matching(
  /^[a-z_][a-z0-9_.-]{0,31}$/i,
  'cannot be the name of an account',
  'begin with a letter, and use at most 32 letters, digits and dashes',
)

const account = mapOf({
  name: accountName,
  gecos: text.optional(),
  groups: oneOrMore(text).optional(),
  primary_group: accountName.optional(),
  shell: text.optional(),
  sudo: oneOrMore(
    matching(/=|^false$/, 'is not a rule for sudo', 'write "ALL=(ALL) NOPASSWD:ALL", or leave it out'),
  ).nullish(),
  uid: between(1, 60_000).transform(Number).optional(),
  system: flag.optional(),
  passwd: text.optional(),
  hashed_passwd: textThat(
    isShadowField,
    'is not the hash of a password',
    'make one with `openssl passwd -6`',
  ).optional(),
  plain_text_passwd: text.optional(),
  lock_passwd: flag.optional(),
  ssh_authorized_keys: oneOrMore(sshKey).optional(),
})

export type Account = z.output<typeof account>

const accounts = listOf(
  z
    .unknown()
    .refine((given) => given !== 'default', {
      message: 'names the default account, which this system does not have',
      params: { hint: 'write `- name: anna`; the keys in `ssh_authorized_keys` at the top level are root’s' },
      abort: true,
    })
    .transform((given): unknown => (typeof given === 'string' ? { name: given } : given))
    .pipe(account),
)

/** How Kairos' examples tell machines apart. muster adds these four digits anyway. */
const KAIROS_SUFFIX = /-?\{\{ *trunc 4 \.MachineID *\}\}$/

const hostName = matching(
  /^[a-z0-9]([a-z0-9-]{0,56}[a-z0-9])?$/,
  'cannot be the name of a machine',
  'use at most 58 small letters, digits and dashes, and no dots',
)
const commonName = text.transform((given) => given.replace(KAIROS_SUFFIX, '')).pipe(hostName)
const namesByCard = named(cardAddress, hostName).superRefine((names, context) => {
  const all = Object.entries(names)
  for (const [index, [card, name]] of all.entries())
    if (all.findIndex(([, other]) => other === name) < index)
      refusing(context)([card], 'has the same name as another card', 'name one card of each machine')
})

/** Unlike a union, it passes on the faults of the form that was meant. */
const textOr = <First extends z.ZodType, Second extends z.ZodType>(ifText: First, otherwise: Second) =>
  z.unknown().transform((given, context): z.output<First> | z.output<Second> => {
    const result = typeof given === 'string' ? ifText.safeParse(given) : otherwise.safeParse(given)
    if (result.success) return result.data
    for (const issue of result.error.issues) context.addIssue({ ...issue })
    return z.NEVER
  })

function isTimeZone(name: string): boolean {
  try {
    const known = new Intl.DateTimeFormat('en', { timeZone: name }).resolvedOptions().timeZone
    // Intl ignores case and takes offsets. The machine looks for a file of this name.
    return /^[A-Z]/.test(name) && (known === name || known.toLowerCase() !== name.toLowerCase())
  } catch {
    return false
  }
}

/** config/debian/initramfs-tools/scripts/slots mounts all else read-only. */
const WRITABLE = ['/etc', '/home', '/oem', '/opt', '/root', '/run', '/srv', '/tmp', '/usr/local', '/var']

const writtenFile = mapOf({
  path: textThat(
    (given) => WRITABLE.some((directory) => posix.normalize(given).startsWith(`${directory}/`)),
    'is not where a machine can write',
    `write an absolute path below ${WRITABLE.join(', ')}; or build the file into the system`,
  ),
  content: z.union([text, z.instanceof(Uint8Array)], 'must be text: begin it with `content: |`').nullish(),
  encoding: oneOf(
    ...'b64 base64 gz gzip gz+b64 gz+base64 gzip+b64 gzip+base64 text/plain'.split(' '),
  ).optional(),
  owner: text.optional(),
  permissions: matching(/^(0o)?[0-7]{3,5}$/, 'is not a file mode', 'write it such as "0644"').optional(),
  append: flag.optional(),
  defer: flag.optional(),
}).superRefine(({ content, permissions = '0644' }, context) => {
  if (typeof content === 'string' && holdsToken(content) && Number(permissions.at(-1)) >= 4)
    refusing(context)([], 'has the token in a file that every account can read', 'add `permissions: "0600"`')
})

const commands = listOf(
  z.union([text, listOf(text)], 'is not a command: if it has a colon and a space, put it in quotes'),
)

const timeServers = listOf(matching(/^[\w.:-]+$/, 'is not a host', 'write a name or an IP address'))

const KEYS = {
  users: accounts,
  ssh_authorized_keys: oneOrMore(sshKey),
  ssh_pwauth: flag,
  hostname: textOr(commonName, namesByCard),
  timezone: textThat(isTimeZone, 'is not a time zone', 'write it such as Europe/Berlin, or UTC'),
  ntp: mapOf({ enabled: flag.optional(), servers: timeServers.optional(), pools: timeServers.optional() }),
  write_files: listOf(writtenFile),
  bootcmd: commands,
  runcmd: commands,
  network: networkSchema,
}
export const MACHINE_KEYS: readonly string[] = Object.keys(KEYS)
const machineSchema = z.object(KEYS).partial()

export type MachineConfig = z.output<typeof machineSchema>

export interface MachinePart {
  readonly config: MachineConfig
  /** The same keys, as they were written. */
  readonly written: Readonly<Record<string, unknown>>
}

/** A key with a fault anywhere below it is left out as a whole: half a list of commands may do harm. */
export function readMachineConfig(document: ConfigDocument, faults: ConfigFault[]): MachinePart {
  const top = [...new Set(document.topKeys())]
  const known = [...Object.keys(KEYS), ...RECIPE_KEYS, 'muster', ...KAIROS_BLOCKS, ...NEEDLESS_KEYS.keys()]
  const unknown = top.filter((key) => !known.includes(key))
  const meant = [
    ...Object.keys(KEYS),
    ...RECIPE_KEYS,
    'muster',
    ...musterKeys().flatMap((key) => (unknown.includes(key.split('.')[0] ?? '') ? `muster.${key}` : [])),
  ]
  for (const fault of unknownKeys(unknown, meant, [], document))
    faults.push({ ...fault, hint: WHAT_INSTEAD.get(fault.key ?? '') ?? fault.hint })
  const written = Object.fromEntries(
    Object.entries(KEYS).flatMap(([key, schema]) => {
      const given = document.texts(key, faults)
      if (given == null) return []
      const issues = schema.safeParse(given).error?.issues ?? []
      faults.push(...issues.flatMap((issue) => faultsOf(issue, [key], document)))
      return issues.length === 0 ? [[key, given]] : []
    }),
  )
  return { config: machineSchema.parse(written), written }
}

/** As the build reads it, which is stricter than a boot. */
export function reviewMachineConfig(document: ConfigDocument): {
  readonly config: MachineConfig
  readonly faults: ConfigFault[]
  readonly remarks: ConfigFault[]
} {
  const faults: ConfigFault[] = []
  const remarks: ConfigFault[] = []
  const into =
    (list: ConfigFault[]): Refuse =>
    (path, message, hint) =>
      void list.push({ ...document.place(path), message, hint })
  const { config } = readMachineConfig(document, faults)
  for (const [key, why] of NEEDLESS_KEYS)
    if (document.topKeys().includes(key)) into(remarks)([key], 'has no effect in muster’s image', why)
  checkCommands(config, into(faults), into(remarks))
  return { config, faults, remarks }
}

/** Whether somebody can log in, by SSH or at the machine. */
export const hasLogin = ({ users = [], ssh_authorized_keys: keys = [] }: MachineConfig): boolean =>
  keys.length > 0 ||
  users.some(
    (user) =>
      (user.ssh_authorized_keys ?? []).length > 0 || (passwordOf(user) !== null && user.lock_passwd !== true),
  )
