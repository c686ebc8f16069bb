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
import { encryptedDiskPaths, isEncrypted } from '../../host/os/encrypted-layout/paths.ts'
import { type ConfigIssue, NO_LOCATION } from '../config-error.ts'
import {
  effectiveMachineConfigPath,
  OEM_CLOUD_CONFIG_PATH,
  redactedUpgradeRecord,
  unpackEmbeddedSettings,
} from './embedded-settings.ts'
import { type MachineConfig, type ParsedMachineConfig, readMachineFile } from './machine-config.ts'
import { accountPassword } from './password.ts'
import {
  buildCloudInitConfig,
  buildNetplanConfig,
  configuredHostname,
  type NetworkInterface,
  type UserIds,
} from './per-machine-config.ts'

/**
 * Where the login and network settings are backed up, so that a broken cloud-config does not lock users out. The boot
 * script also saves this file on the recovery partition.
 */
const LOGIN_BACKUP_PATH = 'run/muster-cloud-config/cloud-config.yaml'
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
const NETPLAN_CONFIG_PATH = 'run/netplan/50-cloud-config.yaml'
const CLOUD_INIT_CONFIG_PATH = 'etc/cloud/cloud.cfg.d/90-machine.cfg'
const PERSISTENT_HOSTNAME_PATH = 'usr/local/etc/hostname'

/** Whether this machine runs muster's own Debian image and its cloud-config boot script has started. */
export const appliesCloudConfig = (root: string): boolean =>
  existsSync(join(root, dirname(LOGIN_BACKUP_PATH)))

export interface BootingMachine {
  readonly root: string
  readonly interfaces: readonly NetworkInterface[]
  /** Whether muster has run on this machine before, so that a cluster may already know its host name. */
  hasRunBefore(): boolean
  /** If true, the network settings of the previous boot are used, because netplan rejected the current settings. */
  readonly usePreviousNetwork?: boolean | undefined
}

/** Applies the valid keys of the cloud-config, and returns the errors for the invalid keys. */
export function applyCloudConfig(machine: BootingMachine): readonly ConfigIssue[] {
  const { root } = machine
  const errors: ConfigIssue[] = []
  const isRecovery = existsSync(join(root, 'run/cos/recovery_mode'))

  unpackEmbeddedSettings(root)
  const { config, rawValues } = readWithFallback(machine, errors)
  writePrivateYaml(
    join(root, LOGIN_BACKUP_PATH),
    isEncrypted(root) ? unencryptedLoginSettings({ config, rawValues }) : pickLoginSettings(rawValues),
  )
  writeNetwork(machine, config)

  const { run: runDirectory, shut: lockedMarker } = encryptedDiskPaths(root)
  // While the encrypted disk is locked, only the network and the SSH keys are set up.
  if (existsSync(lockedMarker)) {
    const keys = [config, ...(config.users ?? [])].flatMap((owner) => owner.ssh_authorized_keys ?? [])
    writeDurablySync(join(runDirectory, 'authorized-keys'), `${keys.join('\n')}\n`)
    return errors
  }

  const [ids, groups] = readSystemAccounts(root, config)
  const usableConfig = withoutConflictingUids(config, ids, errors)
  // In the recovery system, apply only the settings that are needed to log in. The cloud-config's files and commands
  // are skipped, because they may be the reason why the normal system failed to boot.
  writePrivateYaml(
    join(root, CLOUD_INIT_CONFIG_PATH),
    buildCloudInitConfig(isRecovery ? pickLoginSettings(usableConfig) : usableConfig, ids, groups),
  )
  if (isRecovery) return errors

  applyHostname(machine, config)
  updateUnencryptedCopy(root)
  return errors
}

/** Drops each `uid` that an account of the image has. cloud-init would fail, and nobody could log in after an upgrade. */
function withoutConflictingUids(
  config: MachineConfig,
  { system }: UserIds,
  errors: ConfigIssue[],
): MachineConfig {
  const users = config.users?.map((user) => {
    const systemAccount = system.keys().find((name) => system.get(name) === user.uid)
    if (systemAccount === undefined || system.has(user.name)) return user

    errors.push({
      ...NO_LOCATION,
      message: `${user.name} gets another user ID, because the image’s account ${systemAccount} has ${user.uid}`,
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
export const readDiskEncryptionSetting = (root: string) =>
  (appliesCloudConfig(root)
    ? readMachineFile(join(root, OEM_CLOUD_CONFIG_PATH), []).config.disk_encryption
    : null) ?? null

/** Updates the unencrypted copy of /oem that the machine uses until its disk is unlocked. */
export function updateUnencryptedCopy(root: string): void {
  if (!isEncrypted(root)) return

  const { clear: unencryptedDirectory } = encryptedDiskPaths(root)
  const errors: ConfigIssue[] = []
  const name = basename(OEM_CLOUD_CONFIG_PATH)
  const current = unencryptedLoginSettings(readMachineFile(join(root, OEM_CLOUD_CONFIG_PATH), errors))
  const previous = errors.length > 0 && readMachineFile(join(unencryptedDirectory, name), []).rawValues

  for (const [file, text] of [
    [name, toCloudInitYaml({ users: [], ...previous, ...current })],
    redactedUpgradeRecord(root),
  ] as const) {
    if (readPart(join(unencryptedDirectory, file), 0).toString() !== text) {
      writeDurablySync(join(unencryptedDirectory, file), text)
    }
  }
}

/**
 * Returns the login settings to store outside the encrypted partition. Clear-text passwords are left out, because
 * anyone who steals the disk could read them.
 */
function unencryptedLoginSettings({ config: { users, chpasswd }, rawValues }: ParsedMachineConfig): object {
  const accounts = users?.map(({ passwd, hashed_passwd, plain_text_passwd, ...user }) => ({
    ...user,
    hashed_passwd: accountPassword({ passwd, hashed_passwd })?.hashed_passwd,
  }))
  return {
    ...pickLoginSettings(rawValues),
    ...(accounts && { users: accounts }),
    ...(chpasswd && { chpasswd: { users: chpasswd.users.filter(({ type }) => type === 'hash') } }),
  }
}

/** Regenerates the netplan configuration when a network interface appears after boot. */
export const applyNetwork = (machine: BootingMachine): void =>
  writeNetwork(machine, readWithFallback(machine, []).config)

/** Reads the cloud-config. Invalid login settings are replaced by those of the previous boot, to avoid a lockout. */
function readWithFallback(
  { root, usePreviousNetwork }: BootingMachine,
  errors: ConfigIssue[],
): ParsedMachineConfig {
  const current = readMachineFile(effectiveMachineConfigPath(root), errors)
  const previous = readMachineFile(join(root, LOGIN_BACKUP_PATH), [])

  const mergeWithPrevious = <Keys extends { readonly network?: unknown }>(
    before: Keys,
    after: Keys,
  ): Keys => ({
    ...(errors.length > 0 && before),
    ...after,
    ...(usePreviousNetwork && { network: before.network }),
  })

  return {
    config: mergeWithPrevious(previous.config, current.config),
    rawValues: mergeWithPrevious(previous.rawValues, current.rawValues),
  }
}

const pickLoginSettings = (settings: object): MachineConfig =>
  Object.fromEntries(Object.entries(settings).filter(([key]) => LOGIN_KEYS.includes(key)))

function writeNetwork({ root, interfaces }: BootingMachine, { network = {} }: MachineConfig): void {
  const netplan = buildNetplanConfig(network, interfaces)
  if (netplan === null) rmSync(join(root, NETPLAN_CONFIG_PATH), { force: true })
  else writePrivateYaml(join(root, NETPLAN_CONFIG_PATH), netplan)
}

/** Serialises as YAML 1.1, the version that cloud-init reads, so that strings such as `no` are quoted. */
export const toCloudInitYaml = (content: object): string =>
  stringify(content, {
    version: '1.1',
    defaultStringType: 'QUOTE_DOUBLE',
    lineWidth: 0,
    aliasDuplicateObjects: false,
  })

/** Writes a YAML file that only root can read, because it may contain passwords. */
function writePrivateYaml(path: string, content: object): void {
  mkdirSync(dirname(path), { recursive: true })
  writeDurablySync(path, toCloudInitYaml(content))
}

/**
 * Sets the host name before muster's first start. It replaces only the name that the initrd generated, never a name
 * that a user chose.
 */
function applyHostname({ root, interfaces, hasRunBefore }: BootingMachine, config: MachineConfig): void {
  const machineId = readFileSync(join(root, 'etc/machine-id'), 'utf8')
  const name = configuredHostname(config, machineId, interfaces)
  const isGenerated =
    readFileSync(join(root, 'etc/hostname'), 'utf8').trim() === `node-${machineId.slice(0, 4)}`
  if (name === null || !isGenerated || hasRunBefore()) return

  for (const file of [PERSISTENT_HOSTNAME_PATH, 'etc/hostname']) {
    writeDurablySync(join(root, file), `${name}\n`, 0o644)
  }
}

export const readSystemAccounts = (root: string, config: MachineConfig) =>
  [readUserIds(root, config), readGroupNames(root)] as const

const readGroupNames = (root: string): string[] =>
  readPart(join(root, 'etc/group'), 0)
    .toString()
    .match(/^[^:\n]+/gm) ?? []

function readUserIds(root: string, { users = [] }: MachineConfig): UserIds {
  const accounts = readFileSync(join(root, 'etc/passwd'), 'utf8').trim().split('\n')
  const homes = [
    ...readdirSync(join(root, 'home')).map((name) => `/home/${name}`),
    ...users.map(({ homedir }) => String(homedir)),
  ].filter((path) => existsSync(`${root}/${path}/`))

  return {
    system: new Map(accounts.map((line) => line.split(':')).map(([name = '', , uid]) => [name, Number(uid)])),
    homes: new Map(homes.map((path) => [path, statSync(join(root, path)).uid])),
  }
}
