/**
 * Handles the cloud-config settings that `muster upgrade --with-config` appends to an OS image, after the end of its
 * file system. The image's checksum and signature cover these settings, and they roll back together with the slot.
 *
 * While the upgrade is in progress, the machine applies the settings directly from the image. Once the upgrade has
 * succeeded, they are saved to the cloud-config in /oem, where users can edit them and later OS images read them.
 */
import { existsSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { parse, stringify } from 'yaml'
import * as z from 'zod'
import { writeDurablySync } from '../../host/base/files/durable-file.ts'
import { readPart } from '../../host/base/files/file-part.ts'
import { jsonOrNull } from '../../host/base/files/json.ts'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { ConfigDocument } from '../reading/document.ts'
import { isPrivateMode, MACHINE_KEYS, readMachineFile } from './machine-config.ts'
import { outlineOf } from './outline.ts'

export const CLOUD_CONFIG = 'oem/90_custom.yaml'
/**
 * The state file of `muster upgrade --with-config`. It records which OS image last updated the cloud-config, and the
 * settings to restore on a rollback.
 */
const RECORD = 'oem/carried.json'
/**
 * The path where the cloud-config settings embedded in the running OS image are copied at boot. The copy is needed
 * because an upgrade can replace the image file.
 */
const IMAGE_SETTINGS = 'run/muster-cloud-config/carried.yaml'
const ACTIVE = 'run/initramfs/cos-state/cOS/active.img'

const BLOCK_BYTES = 4096
const FOOTER_BYTES = 32
const FOOTER = /^muster cloud-config 1 (\d{10})$/
/** The byte offset of the file system UUID in an OS image. muster uses that UUID to tell OS images apart. */
const UUID_AT = 1_128

export const keysText = (keys: object): string =>
  Object.keys(keys).length === 0
    ? ''
    : stringify(keys, { customTags: ['binary'], lineWidth: 0, aliasDuplicateObjects: false })

export function trailerOf(keys: object): Buffer {
  const text = keysText(keys)
  const end = Buffer.from(`${text}muster cloud-config 1 ${String(Buffer.byteLength(text)).padStart(10, '0')}`)
  return Buffer.concat([Buffer.alloc(BLOCK_BYTES - (end.length % BLOCK_BYTES)), end])
}

/** Returns the cloud-config settings appended to an OS image, or null if there are none. */
function keysIn(system: string): string | null {
  const end = statSync(system).size - FOOTER_BYTES
  const [, length] = FOOTER.exec(readPart(system, end).toString()) ?? []
  return length === undefined ? null : readPart(system, end - Number(length), Number(length)).toString()
}

/** Parses only the cloud-config fields that are needed here, so that fields from a later release cause no error. */
const filesSchema = z.object({
  write_files: z.array(z.object({ path: z.string(), permissions: z.string().optional() })).default([]),
})

/** Returns an error message if the cloud-config settings would store a private file outside the encrypted partition. */
export function exposureOf(keys: unknown): string | null {
  const secret = filesSchema.parse(keys).write_files.find(({ permissions }) => isPrivateMode(permissions))
  if (secret === undefined) return null
  return `${secret.path} of \`write_files\` is private, and would be stored with the OS image, which is not encrypted`
}

export const EXPOSURE_HINT = 'remove the file and build again, or leave out --with-config'

export const exposureIn = (system: string): string | null => exposureOf(parse(keysIn(system) || NO_KEYS))

/**
 * Extracts the cloud-config settings embedded in the active OS image at boot. Does nothing after booting a fallback or
 * recovery image, because that image's older settings could bring back deleted accounts.
 */
export function unpackCarried(root: string): void {
  const slot = join(root, ACTIVE)
  if (!existsSync(join(root, 'run/cos/active_mode')) || !existsSync(slot)) return
  const text = keysIn(slot)
  if (text === null) return
  writeDurablySync(
    join(root, IMAGE_SETTINGS),
    `# ${readPart(slot, UUID_AT, 16).toString('hex')}\n${text || NO_KEYS}`,
  )
}

/**
 * A cloud-config that sets nothing. An empty file cannot be used for this, because muster treats it as broken and falls
 * back to the user accounts of the previous boot.
 */
const NO_KEYS = 'users: []\n'

const recordSchema = z
  .object({
    system: z.string(),
    isWritten: z.boolean(),
    before: z.object({ system: z.string(), keys: z.string() }),
  })
  .catch({ system: '', isWritten: true, before: { system: '', keys: '' } })
type CarriedRecord = z.infer<typeof recordSchema>

function stateOf(root: string) {
  const [head = '', ...lines] = readPart(join(root, IMAGE_SETTINGS), 0).toString().split('\n')
  const system = head.slice(2)
  const record = recordSchema.parse(system && jsonOrNull(readPart(join(root, RECORD), 0).toString()))
  const isPending = system !== '' && !(record.system === system && record.isWritten)
  return { system, keys: lines.join('\n'), record, isPending }
}

const writeRecord = (root: string, record: CarriedRecord): void =>
  writeDurablySync(join(root, RECORD), JSON.stringify(record))

/**
 * Returns the file name and a redacted copy of /oem/carried.json, the state file of `muster upgrade --with-config`. The
 * copy goes to an unencrypted partition, so it omits the saved cloud-config settings, which may contain secrets.
 */
export function clearRecord(root: string): readonly [string, string] {
  const record = recordSchema.parse(jsonOrNull(readPart(join(root, RECORD), 0).toString()))
  return [basename(RECORD), JSON.stringify({ ...record, before: { system: '', keys: '' } })]
}

/** Returns the path of the file whose machine settings are currently in effect. */
export const machineFileOf = (root: string): string =>
  join(root, stateOf(root).isPending ? IMAGE_SETTINGS : CLOUD_CONFIG)

export const machineOutline = (root: string) => outlineOf(readMachineFile(machineFileOf(root), []).config)

/**
 * Returns an error if an OS upgrade changed the network settings and this machine now reaches no other member. The
 * normal health check misses this on a cluster's only server, which stays healthy without a network.
 */
export function carriedError(root: string, others: readonly { readonly alive: boolean }[]): string | null {
  if (others.length === 0 || others.some(({ alive }) => alive) || !stateOf(root).isPending) return null
  const [before, after] = [CLOUD_CONFIG, IMAGE_SETTINGS].map(
    (file) => readMachineFile(join(root, file), []).config.network,
  )
  return isDeepStrictEqual(before, after) ? null : 'with its new network it reaches no other machine'
}

/**
 * Writes the settings appended to the OS image into the machine's cloud-config, once the upgrade has succeeded. This is
 * safe to repeat after a power failure.
 */
export function keepCarried(root: string): void {
  const { system, keys, record, isPending } = stateOf(root)
  if (!isPending) return
  const { machine, rest } = partsOf(root)
  const before = record.system === system ? record.before : { system: record.system, keys: machine }
  writeRecord(root, { system, isWritten: false, before })
  writeDurablySync(join(root, CLOUD_CONFIG), rest + keys)
  writeRecord(root, { system, isWritten: true, before })
}

/** Restores the previous image's machine settings before a rollback. */
export function undoCarried(root: string): void {
  const { system, record } = stateOf(root)
  if (system === '' || record.system !== system) return
  writeRecord(root, { ...record, isWritten: false })
  writeDurablySync(join(root, CLOUD_CONFIG), partsOf(root).rest + record.before.keys)
  writeRecord(root, { ...record, system: record.before.system, isWritten: true })
}

/**
 * Splits the cloud-config into its OS settings (`machine`), which an upgrade may replace, and all other keys (`rest`).
 * Throws if the file is invalid, because rewriting it from a partial result could lose the network token.
 */
function partsOf(root: string): { machine: string; rest: string } {
  const errors: ConfigIssue[] = []
  const document = ConfigDocument.read(join(root, CLOUD_CONFIG), errors)
  if (document === null) throw new ConfigError(errors)
  const { machine = [], rest = [] } = Object.groupBy(document.topKeys(), (key) =>
    MACHINE_KEYS.includes(key) ? 'machine' : 'rest',
  )
  const parts = {
    machine: keysText(Object.fromEntries(machine.map((key) => [key, document.texts(key, [])]))),
    rest: `#cloud-config\n${keysText(Object.fromEntries(rest.map((key) => [key, document.block(key, errors)])))}`,
  }
  if (errors.length > 0) throw new ConfigError(errors)
  return parts
}
