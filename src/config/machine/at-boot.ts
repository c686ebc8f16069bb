/**
 * Generates the netplan and cloud-init configuration from /oem/90_custom.yaml at each boot, for the script
 * /usr/lib/muster/cloud-config. netplan and cloud-init never read the original file, so the network token stays out of
 * their caches and logs.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { stringify } from 'yaml'
import { writeDurablySync } from '../../host/base/files/durable-file.ts'
import { readPart } from '../../host/base/files/file-part.ts'
import { diskPlaces, isEncrypted } from '../../host/os/encrypted-layout/paths.ts'
import { type ConfigIssue, NOWHERE } from '../config-error.ts'
import { CLOUD_CONFIG, clearRecord, machineFileOf, unpackCarried } from './carried.ts'
import { type MachineConfig, type MachinePart, readMachineFile } from './machine-config.ts'
import { cloudInitOf, type NetworkInterface, nameOf, netplanOf, type UserIds } from './one-machine.ts'
import { passwordOf } from './password.ts'

/**
 * Where the login and network settings are backed up, so that a broken cloud-config does not lock users out. The boot
 * script also saves this file on the recovery partition.
 */
const LOGIN_COPY = 'run/muster-cloud-config/cloud-config.yaml'
const LOGIN_KEYS = [
  'users',
  'groups',
  'chpasswd',
  'ssh_authorized_keys',
  'ssh_pwauth',
  'network',
  'timezone',
  'ntp',
]
const NETPLAN = 'run/netplan/50-cloud-config.yaml'
const CLOUD_INIT = 'etc/cloud/cloud.cfg.d/90-machine.cfg'
const PERSISTENT_HOSTNAME = 'usr/local/etc/hostname'

/** Whether this machine runs muster's own Debian image and its cloud-config boot script has started. */
export const appliesCloudConfig = (root: string): boolean => existsSync(join(root, dirname(LOGIN_COPY)))

export interface Machine {
  readonly root: string
  readonly interfaces: readonly NetworkInterface[]
  /** Whether muster has run on this machine before, so that a cluster may already know its host name. */
  isKnown(): boolean
  /** If true, the network settings of the previous boot are used, because netplan rejected the current settings. */
  readonly takesLastNetwork?: boolean | undefined
}

/** Applies the valid keys of the cloud-config, and returns the errors for the invalid keys. */
export function applyCloudConfig(machine: Machine): readonly ConfigIssue[] {
  const { root } = machine
  const errors: ConfigIssue[] = []
  const isRecovery = existsSync(join(root, 'run/cos/recovery_mode'))
  unpackCarried(root)
  const { config, written } = readWithFallback(machine, errors)
  write(join(root, LOGIN_COPY), isEncrypted(root) ? unencryptedPart({ config, written }) : loginPart(written))
  writeNetwork(machine, config)
  const { run, shut } = diskPlaces(root)
  if (existsSync(shut)) {
    const keys = [config, ...(config.users ?? [])].flatMap((owner) => owner.ssh_authorized_keys ?? [])
    writeDurablySync(join(run, 'authorized-keys'), `${keys.join('\n')}\n`)
    return errors
  }
  const [ids, groups] = accountsIn(root, config)
  const usable = withoutTakenIds(config, ids, errors)
  // In the recovery system, apply only the settings that are needed to log in. The cloud-config's files and commands
  // are skipped, because they may be the reason why the normal system failed to boot.
  write(join(root, CLOUD_INIT), cloudInitOf(isRecovery ? loginPart(usable) : usable, ids, groups))
  if (isRecovery) return errors
  rename(machine, config)
  updateUnencryptedCopy(root)
  return errors
}

/** Drops each `uid` that an account of the image has. cloud-init would fail, and nobody could log in after an upgrade. */
function withoutTakenIds(config: MachineConfig, { system }: UserIds, errors: ConfigIssue[]): MachineConfig {
  const users = config.users?.map((user) => {
    const holder = system.keys().find((name) => system.get(name) === user.uid)
    if (holder === undefined || system.has(user.name)) return user
    errors.push({
      ...NOWHERE,
      message: `${user.name} gets another user ID, because the image’s account ${holder} has ${user.uid}`,
      hint: 'change `uid` in the cloud-config, or the ID in the image',
    })
    return { ...user, uid: undefined }
  })
  return { ...config, users }
}

/**
 * Reads the `disk_encryption` setting from the machine's cloud-config. A new value from an unfinished OS upgrade is
 * ignored, because a disk that was switched to new unlock servers might not unlock after a rollback.
 */
export const encryptionOf = (root: string) =>
  (appliesCloudConfig(root) ? readMachineFile(join(root, CLOUD_CONFIG), []).config.disk_encryption : null) ??
  null

/** Updates the unencrypted copy of /oem that the machine uses until its disk is unlocked. */
export function updateUnencryptedCopy(root: string): void {
  if (!isEncrypted(root)) return
  const { clear } = diskPlaces(root)
  const errors: ConfigIssue[] = []
  const name = basename(CLOUD_CONFIG)
  const now = unencryptedPart(readMachineFile(join(root, CLOUD_CONFIG), errors))
  const last = errors.length > 0 && readMachineFile(join(clear, name), []).written
  for (const [file, text] of [[name, yamlFor({ users: [], ...last, ...now })], clearRecord(root)] as const) {
    if (readPart(join(clear, file), 0).toString() !== text) writeDurablySync(join(clear, file), text)
  }
}

/**
 * Returns the login settings to store outside the encrypted partition. Clear-text passwords are left out, because
 * anyone who steals the disk could read them.
 */
function unencryptedPart({ config: { users, chpasswd }, written }: MachinePart): object {
  const accounts = users?.map(({ passwd, hashed_passwd, plain_text_passwd, ...user }) => ({
    ...user,
    hashed_passwd: passwordOf({ passwd, hashed_passwd })?.hashed_passwd,
  }))
  return {
    ...loginPart(written),
    ...(accounts && { users: accounts }),
    ...(chpasswd && { chpasswd: { users: chpasswd.users.filter(({ type }) => type === 'hash') } }),
  }
}

/** Regenerates the netplan configuration when a network interface appears after boot. */
export const applyNetwork = (machine: Machine): void =>
  writeNetwork(machine, readWithFallback(machine, []).config)

/** Reads the cloud-config. Invalid login settings are replaced by those of the previous boot, to avoid a lockout. */
function readWithFallback({ root, takesLastNetwork }: Machine, errors: ConfigIssue[]): MachinePart {
  const now = readMachineFile(machineFileOf(root), errors)
  const last = readMachineFile(join(root, LOGIN_COPY), [])

  const merged = <Keys extends { readonly network?: unknown }>(before: Keys, after: Keys): Keys => ({
    ...(errors.length > 0 && before),
    ...after,
    ...(takesLastNetwork && { network: before.network }),
  })

  return { config: merged(last.config, now.config), written: merged(last.written, now.written) }
}

const loginPart = (all: object): MachineConfig =>
  Object.fromEntries(Object.entries(all).filter(([key]) => LOGIN_KEYS.includes(key)))

function writeNetwork({ root, interfaces }: Machine, { network = {} }: MachineConfig): void {
  const netplan = netplanOf(network, interfaces)
  if (netplan === null) rmSync(join(root, NETPLAN), { force: true })
  else write(join(root, NETPLAN), netplan)
}

/** Serialises as YAML 1.1, the version that cloud-init reads, so that strings such as `no` are quoted. */
export const yamlFor = (content: object): string =>
  stringify(content, {
    version: '1.1',
    defaultStringType: 'QUOTE_DOUBLE',
    lineWidth: 0,
    aliasDuplicateObjects: false,
  })

/** Writes a YAML file that only root can read, because it may contain passwords. */
function write(path: string, content: object): void {
  mkdirSync(dirname(path), { recursive: true })
  writeDurablySync(path, yamlFor(content))
}

/** Sets the host name, but replaces only the name that the initrd generated, never a name that a user chose. */
function rename({ root, interfaces, isKnown }: Machine, config: MachineConfig): void {
  const id = readFileSync(join(root, 'etc/machine-id'), 'utf8')
  const name = nameOf(config, id, interfaces)
  const isGenerated = readFileSync(join(root, 'etc/hostname'), 'utf8').trim() === `node-${id.slice(0, 4)}`
  if (name === null || !isGenerated || isKnown()) return
  for (const file of [PERSISTENT_HOSTNAME, 'etc/hostname']) {
    writeDurablySync(join(root, file), `${name}\n`, 0o644)
  }
}

export const accountsIn = (root: string, config: MachineConfig) =>
  [userIds(root, config), groupNames(root)] as const

const groupNames = (root: string): string[] =>
  readPart(join(root, 'etc/group'), 0)
    .toString()
    .match(/^[^:\n]+/gm) ?? []

function userIds(root: string, { users = [] }: MachineConfig): UserIds {
  const accounts = readFileSync(join(root, 'etc/passwd'), 'utf8').trim().split('\n')
  const homes = [
    ...readdirSync(join(root, 'home')).map((name) => `/home/${name}`),
    ...users.map(({ homedir }) => String(homedir)),
  ].filter((path) => existsSync(`${root}/${path}/`))
  return {
    system: new Map(accounts.map((line) => line.split(':')).map(([name = '', , id]) => [name, Number(id)])),
    homes: new Map(homes.map((path) => [path, statSync(join(root, path)).uid])),
  }
}
