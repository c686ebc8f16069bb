/**
 * Identifies this machine's hardware, to detect a copied or moved disk. The fingerprint is the DMI product UUID.
 * Without one it is the machine ID, which cannot reveal a copy. Serial numbers of components give further evidence
 * (core/membership/hardware-ids.ts). Placeholder UUIDs are ignored, because many machines share them.
 */

import { hash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type Digest, digest } from '../../../core/base/ids.ts'
import { HARDWARE_IDS_MAX, type HardwareIds } from '../../../core/membership/hardware-ids.ts'
import { readDirectoryOrEmpty, readTextOrNull } from '../../base/files/read.ts'

const BOOT_ID_FILE = 'proc/sys/kernel/random/boot_id'
const DMI_FILE = 'sys/class/dmi/id/product_uuid'
const MACHINE_ID_FILES = ['etc/machine-id', 'var/lib/dbus/machine-id']

/** The serial number files of boards without DMI, such as a Raspberry Pi. */
const BOARD_FILES = ['sys/firmware/devicetree/base/serial-number', 'proc/device-tree/serial-number']

/** Placeholder UUIDs that many boards share: the AMI and Intel sample values, and common filler patterns. */
const VENDOR_DEFAULTS: ReadonlySet<string> = new Set([
  '03000200-0400-0500-0006-000700080009',
  '00020003-0004-0005-0006-000700080009',
  '12345678-1234-5678-90ab-cddeefaabbcc',
  'fefefefe-fefe-fefe-fefe-fefefefefefe',
])

/** Returns null if the DMI UUID is a placeholder, or if the machine has neither that UUID nor a valid machine ID. */
export function machineFingerprint(root = '/'): Digest | null {
  const dmi = dmiUuid(root)
  if (dmi !== null) return isPlaceholder(dmi) ? null : computeFingerprint('dmi', dmi)

  for (const file of MACHINE_ID_FILES) {
    const id = readLine(join(root, file))
    if (id !== null && /^[0-9a-f]{32}$/.test(id) && !isPlaceholder(id)) {
      return computeFingerprint('machine-id', id)
    }
  }
  return null
}

function dmiUuid(root: string): string | null {
  const uuid = readLine(join(root, DMI_FILE))?.toLowerCase() ?? ''
  return /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(uuid) ? uuid : null
}

/** SMBIOS 2.6 reversed the bytes of a UUID's first three fields, so an update of the firmware or kernel can swap them. */
const inOtherByteOrder = (uuid: string): string =>
  uuid
    .split('-')
    .map((field, i) => (i < 3 ? Buffer.from(field, 'hex').reverse().toString('hex') : field))
    .join('-')

/** @param knownBoard the stored board ID, which is preferred if the board has several, as after it has gained DMI */
export function machineHardwareIds(root = '/', knownBoard: Digest | null = null): HardwareIds {
  const uuid = dmiUuid(root)
  const uuids = uuid === null || isPlaceholder(uuid) ? [] : [uuid, inOtherByteOrder(uuid)]
  const serials = BOARD_FILES.flatMap((file) => readLine(join(root, file)) ?? []).filter(isSerial)
  const boards = [...uuids, ...serials].map((id) => computeFingerprint('board', id))

  return {
    board: boards.find((id) => id === knownBoard) ?? boards[0] ?? null,
    networks: readHardwareIds(root, 'sys/class/net', ['address'], (name) =>
      existsSync(join(root, 'sys/class/net', name, 'device')),
    ),
    disks: readHardwareIds(
      root,
      'sys/block',
      ['device/serial', 'device/cid', 'device/wwid', 'serial'],
      () => true,
    ),
  }
}

function readHardwareIds(
  root: string,
  directory: string,
  files: readonly string[],
  isPhysical: (name: string) => boolean,
): Digest[] {
  const ids = readDirectoryOrEmpty(join(root, directory))
    .filter(isPhysical)
    .flatMap((name) => {
      const candidates = files.map((file) => readLine(join(root, directory, name, file)))
      return candidates.find((id) => id !== null && isSerial(id)) ?? []
    })
  return [...new Set(ids.map((id) => computeFingerprint(directory, id)))].sort().slice(0, HARDWARE_IDS_MAX)
}

const isSerial = (id: string): boolean => id.length >= 6 && !isPlaceholder(id.toLowerCase())

export const bootId = (root = '/'): string | null => {
  const id = readLine(join(root, BOOT_ID_FILE))
  return id !== null && /^[0-9a-f-]{8,64}$/.test(id) ? id : null
}

const computeFingerprint = (source: string, id: string): Digest =>
  digest(hash('sha256', `muster fingerprint ${source} ${id}`, 'hex'))

/** Whether an ID is a placeholder: a known vendor default or a single repeated digit. */
const isPlaceholder = (id: string): boolean =>
  VENDOR_DEFAULTS.has(id) || new Set(id.replaceAll(/[-:]/g, '')).size === 1

function readLine(path: string): string | null {
  return readTextOrNull(path)?.replaceAll('\0', '').trim() ?? null
}
