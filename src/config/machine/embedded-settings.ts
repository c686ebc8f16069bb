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
import { keepCopyOf, sealState, withSeal } from '../../host/base/files/owner-text.ts'
import { ConfigError, type ConfigIssue } from '../config-error.ts'
import { ConfigDocument } from '../reading/document.ts'
import { isPrivateMode, MACHINE_KEYS, readMachineFile } from './machine-config.ts'
import { summarizeMachineConfig } from './outline.ts'

export const OEM_CLOUD_CONFIG_PATH = 'oem/90_custom.yaml'
/**
 * The state file of `muster upgrade --with-config`. It records which OS image last updated the cloud-config, and the
 * settings to restore on a rollback.
 */
const UPGRADE_RECORD_PATH = 'oem/carried.json'
/**
 * The path where the cloud-config settings embedded in the running OS image are copied at boot. The copy is needed
 * because an upgrade can replace the image file.
 */
const IMAGE_SETTINGS_PATH = 'run/muster-cloud-config/carried.yaml'
const ACTIVE_IMAGE_PATH = 'run/initramfs/cos-state/cOS/active.img'

const BLOCK_BYTES = 4096
const FOOTER_BYTES = 32
const FOOTER_PATTERN = /^muster cloud-config 1 (\d{10})$/
/** The byte offset of the file system UUID in an OS image. muster uses that UUID to tell OS images apart. */
const FILE_SYSTEM_UUID_OFFSET = 1_128

export const serializeCloudConfigKeys = (keys: object): string =>
  Object.keys(keys).length === 0
    ? ''
    : stringify(keys, { customTags: ['binary'], lineWidth: 0, aliasDuplicateObjects: false })

/** Builds the bytes to append to an OS image: padding to a whole block, the settings, and a footer with their length. */
export function buildSettingsTrailer(keys: object): Buffer {
  const text = serializeCloudConfigKeys(keys)
  const content = Buffer.from(
    `${text}muster cloud-config 1 ${String(Buffer.byteLength(text)).padStart(10, '0')}`,
  )
  return Buffer.concat([Buffer.alloc(BLOCK_BYTES - (content.length % BLOCK_BYTES)), content])
}

/** Returns the cloud-config settings appended to an OS image, or null if there are none. */
function readEmbeddedSettings(imagePath: string): string | null {
  const footerOffset = statSync(imagePath).size - FOOTER_BYTES
  const [, length] = FOOTER_PATTERN.exec(readPart(imagePath, footerOffset).toString()) ?? []
  return length === undefined
    ? null
    : readPart(imagePath, footerOffset - Number(length), Number(length)).toString()
}

/** Parses only the cloud-config fields that are needed here, so that fields from a later release cause no error. */
const filesSchema = z.object({
  write_files: z.array(z.object({ path: z.string(), permissions: z.string().optional() })).default([]),
})

/** Returns an error message if the cloud-config settings would store a private file outside the encrypted partition. */
export function privateFileExposureError(keys: unknown): string | null {
  const privateFile = filesSchema
    .parse(keys)
    .write_files.find(({ permissions }) => isPrivateMode(permissions))
  if (privateFile === undefined) return null
  return `${privateFile.path} of \`write_files\` is private, and would be stored with the OS image, which is not encrypted`
}

export const EXPOSURE_HINT = 'remove the file and build again, or leave out --with-config'

export const imageExposureError = (imagePath: string): string | null =>
  privateFileExposureError(parse(readEmbeddedSettings(imagePath) || EMPTY_CLOUD_CONFIG))

/**
 * Extracts the cloud-config settings embedded in the active OS image at boot. Does nothing after booting a fallback or
 * recovery image, because that image's older settings could bring back deleted accounts.
 */
export function unpackEmbeddedSettings(root: string): void {
  const activeImage = join(root, ACTIVE_IMAGE_PATH)
  if (!existsSync(join(root, 'run/cos/active_mode')) || !existsSync(activeImage)) return

  const text = readEmbeddedSettings(activeImage)
  if (text === null) return
  writeDurablySync(
    join(root, IMAGE_SETTINGS_PATH),
    `# ${readPart(activeImage, FILE_SYSTEM_UUID_OFFSET, 16).toString('hex')}\n${text || EMPTY_CLOUD_CONFIG}`,
  )
}

/**
 * A cloud-config that sets nothing. An empty file cannot be used for this, because muster treats it as broken and falls
 * back to the user accounts of the previous boot.
 */
const EMPTY_CLOUD_CONFIG = 'users: []\n'

/**
 * The format of /oem/carried.json. `system` is an image's file system UUID, and `before` is what a rollback restores.
 * `isWritten` is false while the cloud-config is being rewritten.
 */
const recordSchema = z
  .object({
    system: z.string(),
    isWritten: z.boolean(),
    before: z.object({ system: z.string(), keys: z.string() }),
  })
  .catch({ system: '', isWritten: true, before: { system: '', keys: '' } })
type UpgradeRecord = z.infer<typeof recordSchema>

/**
 * Reads the running image's embedded settings (`keys`) and UUID (`system`, empty if it has no embedded settings).
 * `isPending` is true until those settings have been saved in the cloud-config.
 */
function readUpgradeState(root: string) {
  const [header = '', ...lines] = readPart(join(root, IMAGE_SETTINGS_PATH), 0).toString().split('\n')
  const imageUuid = header.slice(2)
  const record = recordSchema.parse(
    imageUuid && jsonOrNull(readPart(join(root, UPGRADE_RECORD_PATH), 0).toString()),
  )
  const isPending = imageUuid !== '' && !(record.system === imageUuid && record.isWritten)
  return { system: imageUuid, keys: lines.join('\n'), record, isPending }
}

const writeRecord = (root: string, record: UpgradeRecord): void =>
  writeDurablySync(join(root, UPGRADE_RECORD_PATH), JSON.stringify(record))

/**
 * Returns the file name and a redacted copy of /oem/carried.json, the state file of `muster upgrade --with-config`. The
 * copy goes to an unencrypted partition, so it omits the saved cloud-config settings, which may contain secrets.
 */
export function redactedUpgradeRecord(root: string): readonly [string, string] {
  const record = recordSchema.parse(jsonOrNull(readPart(join(root, UPGRADE_RECORD_PATH), 0).toString()))
  return [basename(UPGRADE_RECORD_PATH), JSON.stringify({ ...record, before: { system: '', keys: '' } })]
}

/** Returns the path of the file whose machine settings are currently in effect. */
export const effectiveMachineConfigPath = (root: string): string =>
  join(root, readUpgradeState(root).isPending ? IMAGE_SETTINGS_PATH : OEM_CLOUD_CONFIG_PATH)

export const readMachineOutline = (root: string) =>
  summarizeMachineConfig(readMachineFile(effectiveMachineConfigPath(root), []).config)

/**
 * Returns an error if an OS upgrade changed the network settings and this machine now reaches no other member. The
 * normal health check misses this on a cluster's only server, which stays healthy without a network.
 */
export function embeddedNetworkError(
  root: string,
  otherMembers: readonly { readonly alive: boolean }[],
): string | null {
  if (
    otherMembers.length === 0 ||
    otherMembers.some(({ alive }) => alive) ||
    !readUpgradeState(root).isPending
  ) {
    return null
  }

  const currentNetwork = readMachineFile(join(root, OEM_CLOUD_CONFIG_PATH), []).config.network
  const newNetwork = readMachineFile(join(root, IMAGE_SETTINGS_PATH), []).config.network
  return isDeepStrictEqual(currentNetwork, newNetwork)
    ? null
    : 'with its new network it reaches no other machine'
}

/**
 * Writes the settings appended to the OS image into the machine's cloud-config, once the upgrade has succeeded. This is
 * safe to repeat after a power failure.
 */
export function commitEmbeddedSettings(root: string): void {
  const { system: imageUuid, keys, record, isPending } = readUpgradeState(root)
  if (!isPending) return

  const { machine, rest } = splitCloudConfig(root)
  const previousSettings =
    record.system === imageUuid ? record.before : { system: record.system, keys: machine }

  writeRecord(root, { system: imageUuid, isWritten: false, before: previousSettings })
  writeCloudConfig(root, rest + keys)
  writeRecord(root, { system: imageUuid, isWritten: true, before: previousSettings })
}

/** Keeps a copy of the owner's file, because the new text has neither its comments nor its machine settings. */
function writeCloudConfig(root: string, text: string): void {
  const path = join(root, OEM_CLOUD_CONFIG_PATH)
  if (sealState(readPart(path, 0).toString()) !== 'intact') keepCopyOf(path)
  writeDurablySync(path, withSeal(text.endsWith('\n') ? text : `${text}\n`))
}

/** Restores the previous image's machine settings before a rollback. */
export function revertEmbeddedSettings(root: string): void {
  const { system: imageUuid, record } = readUpgradeState(root)
  if (imageUuid === '' || record.system !== imageUuid) return

  writeRecord(root, { ...record, isWritten: false })
  writeCloudConfig(root, splitCloudConfig(root).rest + record.before.keys)
  writeRecord(root, { ...record, system: record.before.system, isWritten: true })
}

/**
 * Splits the cloud-config into its OS settings (`machine`), which an upgrade may replace, and all other keys (`rest`).
 * Throws if the file is invalid, because rewriting it from a partial result could lose the network token.
 */
function splitCloudConfig(root: string): { machine: string; rest: string } {
  const errors: ConfigIssue[] = []
  const document = ConfigDocument.read(join(root, OEM_CLOUD_CONFIG_PATH), errors)
  if (document === null) throw new ConfigError(errors)

  const { machine: machineKeys = [], rest: otherKeys = [] } = Object.groupBy(document.topKeys(), (key) =>
    MACHINE_KEYS.includes(key) ? 'machine' : 'rest',
  )
  const parts = {
    machine: serializeCloudConfigKeys(
      Object.fromEntries(machineKeys.map((key) => [key, document.blockAsText(key, [])])),
    ),
    rest: `#cloud-config\n${serializeCloudConfigKeys(Object.fromEntries(otherKeys.map((key) => [key, document.block(key, errors)])))}`,
  }
  if (errors.length > 0) throw new ConfigError(errors)
  return parts
}
