import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { millis } from '../../../../src/core/base/ids.ts'
import { isOtherMachine, renewedHardwareIds } from '../../../../src/core/membership/hardware-ids.ts'
import { start } from '../../../../src/core/node.ts'
import type { Durable, NodeState } from '../../../../src/core/state.ts'
import { machineFingerprint, machineHardwareIds } from '../../../../src/host/state/identity/fingerprint.ts'
import { FIRST_START, formed } from '../../../core/harness.ts'
import { defined } from '../../../defined.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'

const UUID = '4c4c4544-0042-3510-8052-b4c04f4b4d32'
const MACHINE_ID = '8d2c1f0e9b7a46d5a3c2e1f009876543'

describe('the hardware fingerprint that detects a disk cloned to another machine', () => {
  const root = useEmptyDirectory()

  const put = (path: string, text: string): string => putFile(join(root, path), text)
  const putUuid = (text: string): string => put('sys/class/dmi/id/product_uuid', text)

  it('is stable and ignores the case of the DMI UUID', () => {
    putUuid(`${UUID}\n`)
    const first = machineFingerprint(root)
    putUuid(`${UUID.toUpperCase()}\n`)
    expect(first).toMatch(/^[0-9a-f]{64}$/)
    expect(machineFingerprint(root)).toBe(first)
  })

  it('differs between two machines that have the same /etc/machine-id but different DMI UUIDs', () => {
    put('etc/machine-id', `${MACHINE_ID}\n`)
    putUuid(UUID)
    const first = machineFingerprint(root)
    putUuid(UUID.replace('4c4c', '4c4d'))
    expect(machineFingerprint(root)).not.toBe(first)
  })

  it('is derived from /etc/machine-id if the machine has no DMI UUID', () => {
    put('etc/machine-id', `${MACHINE_ID}\n`)
    expect(machineFingerprint(root)).toMatch(/^[0-9a-f]{64}$/)
  })

  it.each([
    '03000200-0400-0500-0006-000700080009',
    '00000000-0000-0000-0000-000000000000',
    'FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF',
  ])('is null for the vendor placeholder UUID %s', (uuid) => {
    put('etc/machine-id', `${MACHINE_ID}\n`)
    putUuid(uuid)
    expect(machineFingerprint(root)).toBeNull()
  })

  it.each([
    ['is empty', ''],
    ['contains "uninitialized"', 'uninitialized'],
    ['contains only zeros', '0'.repeat(32)],
    ['is one digit too short', MACHINE_ID.slice(1)],
  ])('is null if there is no DMI UUID and /etc/machine-id %s', (_, text) => {
    put('etc/machine-id', text)
    expect(machineFingerprint(root)).toBeNull()
  })

  it('does not reveal the machine ID', () => {
    put('etc/machine-id', MACHINE_ID)
    expect(machineFingerprint(root)).not.toContain(MACHINE_ID)
  })
})

describe('the hardware IDs of a machine without DMI', () => {
  const root = useEmptyDirectory()

  /** Creates the sysfs files of a single-board computer. */
  function board(parts: { serial?: string; mac?: string; card?: string }) {
    rmSync(root, { recursive: true })
    const put = (path: string, text: string): string => putFile(join(root, path), text)
    put('etc/machine-id', MACHINE_ID)
    put('sys/class/net/lo/address', '00:00:00:00:00:00')
    // Virtual interfaces get a new MAC address at every boot.
    put('sys/class/net/cni0/address', `0a:58:0a:2a:00:${parts.mac?.slice(-2) ?? '01'}`)
    if (parts.serial !== undefined) put('sys/firmware/devicetree/base/serial-number', `${parts.serial}\0`)
    if (parts.mac !== undefined) {
      put('sys/class/net/eth0/address', parts.mac)
      put('sys/class/net/eth0/device/uevent', '')
    }
    if (parts.card !== undefined) put('sys/block/mmcblk0/device/cid', parts.card)
    return machineHardwareIds(root)
  }
  const [A, B] = ['b8:27:eb:12:34:56', 'b8:27:eb:65:43:21']
  const [DISK_ID, OTHER_DISK_ID] = ['035344534c33324780', '1b534d454231515430']

  it('indicate a cloned disk if the CPU serial number and the MAC address have changed', () => {
    const known = board({ serial: '100000003d1d1c36', mac: A, card: DISK_ID })
    expect(isOtherMachine(known, board({ serial: '10000000aabbccdd', mac: B, card: DISK_ID }))).toBe(true)
    expect(isOtherMachine(known, board({ serial: '100000003d1d1c36', mac: B, card: OTHER_DISK_ID }))).toBe(
      false,
    )
  })

  it('indicate a cloned disk if there is no CPU serial number and both the MAC address and the disk ID have changed', () => {
    const known = board({ mac: A, card: DISK_ID })
    expect(isOtherMachine(known, board({ mac: B, card: OTHER_DISK_ID }))).toBe(true)
  })

  it.each([
    ['only the MAC address has changed', { mac: B, card: DISK_ID }],
    ['only the disk ID has changed', { mac: A, card: OTHER_DISK_ID }],
    ['the disk ID has changed but no MAC address can be read yet', { card: OTHER_DISK_ID }],
    ['none of the IDs can be read', {}],
  ])('do not indicate a cloned disk if %s', (_what, parts) => {
    const known = board({ mac: A, card: DISK_ID })
    const found = board(parts)
    expect(isOtherMachine(known, found)).toBe(false)
    expect(renewedHardwareIds(known, found).networks).toHaveLength(1)
  })
})

describe('a machine that restarts with its saved state', () => {
  const root = useEmptyDirectory()
  const FILES = {
    uuid: 'sys/class/dmi/id/product_uuid',
    serial: 'proc/device-tree/serial-number',
    machineId: 'etc/machine-id',
    mac: 'sys/class/net/eth0/address',
    disk: 'sys/block/sda/device/serial',
  }
  type Values = Partial<Record<keyof typeof FILES, string>>

  async function blockAfter(before: Values, changes: Values): Promise<string | null> {
    const { id, keys, settings, claim, disk } = (await formed({ count: 1 })).actor(0)
    const boot = (values: Readonly<Record<string, string>>, durable: Durable): NodeState => {
      putFile(join(root, 'sys/class/net/eth0/device/uevent'), '')
      for (const [name, file] of Object.entries(FILES)) putFile(join(root, file), values[name] ?? '')
      const hardware = {
        fingerprint: machineFingerprint(root),
        hardwareIds: machineHardwareIds(root, durable.hardware?.board),
      }
      return start(keys.crypto, millis(0), { ...FIRST_START, id, settings, claim, durable, ...hardware })
        .state
    }
    const { durable } = boot(before, { ...defined(disk), fingerprint: null })
    return boot({ ...before, ...changes }, durable).blocked?.code ?? null
  }

  const BARE = { machineId: MACHINE_ID }
  const PARTS = { ...BARE, mac: 'b8:27:eb:12:34:56', disk: 'S4EWNX0N' }
  const BOARD = { ...BARE, serial: '100000003d1d1c36' }
  const PC = { ...PARTS, uuid: UUID }
  const machineId = MACHINE_ID.replace('8d', '9e')
  const uuid = UUID.replace('4c4c', '5d5d')
  const [mac, disk] = ['b8:27:eb:65:43:21', 'WD-WCC4N1']

  it.each<[string, Values, Values]>([
    ['a board with a serial number gets a new machine ID', BOARD, { machineId }],
    ['a board without a serial number gets a new machine ID', PARTS, { machineId }],
    ['a board with a random MAC address gets a new machine ID', { ...BOARD, ...PARTS }, { machineId, mac }],
    ['the firmware starts to report a DMI UUID', BOARD, { uuid }],
    ['the firmware stops reporting its DMI UUID', PC, { uuid: '' }],
    ['the firmware reports another UUID for the same parts', PC, { uuid }],
    ['the UUID changes its byte order', { uuid: UUID }, { uuid: '44454c4c-4200-1035-8052-b4c04f4b4d32' }],
  ])('continues if %s', async (_, before, changes) => {
    expect(await blockAfter(before, changes)).toBeNull()
  })

  it.each<[string, Values, Values]>([
    ['a virtual machine is cloned with its disk’s serial number', PC, { uuid, mac }],
    ['a copy runs with the original’s MAC address', PC, { uuid, disk }],
    ['the UUID is new, and no disk has a serial number', { ...PC, disk: '' }, { uuid }],
    ['a copy runs on a board without a serial number', PARTS, { mac, disk }],
    ['only the board’s serial number is unchanged', { ...BOARD, ...PARTS }, { machineId, mac, disk }],
    [
      'boards share a serial number, and their disks have none',
      { ...BOARD, mac: PARTS.mac },
      { machineId, mac },
    ],
    [
      'boards share a serial number, and have no MAC address',
      { ...BOARD, disk: PARTS.disk },
      { machineId, disk },
    ],
    ['the machine ID is new, and nothing identifies the hardware', BARE, { machineId }],
  ])('is blocked if %s', async (_, before, changes) => {
    expect(await blockAfter(before, changes)).toBe('state.other-machine')
  })
})
