/**
 * Turns /oem/90_custom.yaml into the files that netplan and cloud-init read. They never see the file itself, so the token
 * cannot get into their caches and logs. config/debian/files/usr/lib/muster/cloud-config runs this at each boot.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { stringify } from 'yaml'
import { writeDurablySync } from '../../host/base/files/durable-file.ts'
import { readPart } from '../../host/base/files/file-part.ts'
import { diskPlaces, isEncrypted } from '../../host/os/encrypted-layout/paths.ts'
import type { ConfigIssue } from '../config-error.ts'
import { CLOUD_CONFIG, clearRecord, machineFileOf, unpackCarried } from './carried.ts'
import { type MachineConfig, type MachinePart, readMachineFile } from './machine-config.ts'
import { cloudInitOf, type NetworkInterface, nameOf, netplanOf, type UserIds } from './one-machine.ts'
import { passwordOf } from './password.ts'

/** What lets people in. The script brings it from the recovery partition, and takes it back there. */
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
const KEPT_NAME = 'usr/local/etc/hostname'

/** Whether this is muster's own Debian, where the script has begun. */
export const appliesCloudConfig = (root: string): boolean => existsSync(join(root, dirname(LOGIN_COPY)))

export interface Machine {
  readonly root: string
  readonly cards: readonly NetworkInterface[]
  /** muster has run here, so a cluster may know the machine by its name. */
  isKnown(): boolean
  /** netplan has refused the file's network. */
  readonly takesLastNetwork?: boolean | undefined
}

/** @returns the faults of the file; all that has none is applied */
export function applyCloudConfig(machine: Machine): readonly ConfigIssue[] {
  const { root } = machine
  const faults: ConfigIssue[] = []
  const isRecovery = existsSync(join(root, 'run/cos/recovery_mode'))
  unpackCarried(root)
  const { config, written } = readBoth(machine, faults)
  write(join(root, LOGIN_COPY), isEncrypted(root) ? clearPart({ config, written }) : loginPart(written))
  writeNetwork(machine, config)
  const { run, shut } = diskPlaces(root)
  if (existsSync(shut)) {
    const keys = [config, ...(config.users ?? [])].flatMap((owner) => owner.ssh_authorized_keys ?? [])
    writeDurablySync(join(run, 'authorized-keys'), `${keys.join('\n')}\n`)
    return faults
  }
  // In recovery no files are written and no commands run: they may be what broke the machine.
  write(join(root, CLOUD_INIT), cloudInitOf(isRecovery ? loginPart(config) : config, ...accountsIn(root)))
  if (isRecovery) return faults
  rename(machine, config)
  keepClearCopy(root)
  return faults
}

/** Of the file that stays: a system on trial must not bind the disk to what the last one cannot reach. */
export const encryptionOf = (root: string) =>
  (appliesCloudConfig(root) ? readMachineFile(join(root, CLOUD_CONFIG), []).config.disk_encryption : null) ??
  null

/** Renews the /oem that an encrypted disk has until it is open. */
export function keepClearCopy(root: string): void {
  if (!isEncrypted(root)) return
  const { clear } = diskPlaces(root)
  const faults: ConfigIssue[] = []
  const name = basename(CLOUD_CONFIG)
  const now = clearPart(readMachineFile(join(root, CLOUD_CONFIG), faults))
  const last = faults.length > 0 && readMachineFile(join(clear, name), []).written
  for (const [file, text] of [[name, yamlFor({ users: [], ...last, ...now })], clearRecord(root)] as const)
    if (readPart(join(clear, file), 0).toString() !== text) writeDurablySync(join(clear, file), text)
}

/** Without passwords in clear text, by which a thief could log in to the other machines. */
function clearPart({ config: { users, chpasswd }, written }: MachinePart): object {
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

/** For a card that appears after the boot. */
export const applyNetwork = (machine: Machine): void => writeNetwork(machine, readBoth(machine, []).config)

/** A slip in the file must not lock people out: what it then lacks stays as in the last boot. */
function readBoth({ root, takesLastNetwork }: Machine, faults: ConfigIssue[]): MachinePart {
  const now = readMachineFile(machineFileOf(root), faults)
  const last = readMachineFile(join(root, LOGIN_COPY), [])
  const merged = <Keys extends { readonly network?: unknown }>(before: Keys, after: Keys): Keys => ({
    ...(faults.length > 0 && before),
    ...after,
    ...(takesLastNetwork && { network: before.network }),
  })
  return { config: merged(last.config, now.config), written: merged(last.written, now.written) }
}

const loginPart = (all: object): MachineConfig =>
  Object.fromEntries(Object.entries(all).filter(([key]) => LOGIN_KEYS.includes(key)))

function writeNetwork({ root, cards }: Machine, { network = {} }: MachineConfig): void {
  const netplan = netplanOf(network, cards)
  if (netplan === null) rmSync(join(root, NETPLAN), { force: true })
  else write(join(root, NETPLAN), netplan)
}

/** cloud-init reads YAML 1.1, where more words need quotes. */
export const yamlFor = (content: object): string =>
  stringify(content, {
    version: '1.1',
    defaultStringType: 'QUOTE_DOUBLE',
    lineWidth: 0,
    aliasDuplicateObjects: false,
  })

/** Only root reads it: there are passwords in it. */
function write(path: string, content: object): void {
  mkdirSync(dirname(path), { recursive: true })
  writeDurablySync(path, yamlFor(content))
}

/** Replaces only the name that the initrd made up, and not one that a person chose. */
function rename({ root, cards, isKnown }: Machine, config: MachineConfig): void {
  const id = readFileSync(join(root, 'etc/machine-id'), 'utf8')
  const name = nameOf(config, id, cards)
  const isMadeUp = readFileSync(join(root, 'etc/hostname'), 'utf8').trim() === `node-${id.slice(0, 4)}`
  if (name === null || !isMadeUp || isKnown()) return
  for (const file of [KEPT_NAME, 'etc/hostname']) writeDurablySync(join(root, file), `${name}\n`, 0o644)
}

export const accountsIn = (root: string) => [userIds(root), groupNames(root)] as const

const groupNames = (root: string): string[] =>
  readPart(join(root, 'etc/group'), 0)
    .toString()
    .match(/^[^:\n]+/gm) ?? []

function userIds(root: string): UserIds {
  const accounts = readFileSync(join(root, 'etc/passwd'), 'utf8').trim().split('\n')
  const homes = readdirSync(join(root, 'home'), { withFileTypes: true }).filter((entry) =>
    entry.isDirectory(),
  )
  return {
    system: new Map(accounts.map((line) => line.split(':')).map(([name = '', , id]) => [name, Number(id)])),
    homes: new Map(homes.map(({ name }) => [name, statSync(join(root, 'home', name)).uid])),
  }
}
