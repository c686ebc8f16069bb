/**
 * Encodes the UEFI boot entry for a newly installed disk (UEFI 2.10, section 3.1.3) in efivarfs format. Without the
 * entry, firmware that boots from the network or USB may not initialise any disk, and GRUB then finds none.
 */

export interface Partition {
  /** The partition number, starting at 1. */
  readonly number: number
  /** The partition GUID: 16 bytes in on-disk order. */
  readonly id: Buffer
  /** The partition's offset on the disk. Like `size`, it is measured in sectors. */
  readonly start: number
  readonly size: number
}

/** The EFI variable is non-volatile, and accessible both during boot and at runtime. */
const VARIABLE_ATTRIBUTES = 7
const LOAD_OPTION_ACTIVE = 1
const MEDIA_DEVICE_PATH = 4
const HARD_DRIVE_SUBTYPE = 1
const FILE_PATH_SUBTYPE = 4
const GPT_PARTITION_FORMAT = 2
const GUID_SIGNATURE_TYPE = 2
const END_OF_DEVICE_PATH = Buffer.from([0x7f, 0xff, 4, 0])

/**
 * Encodes a UEFI boot entry that starts a boot loader from the given partition.
 * @param file the path of the boot loader, with backslashes as separators
 */
export function encodeBootEntry(name: string, { number, id, start, size }: Partition, file: string): Buffer {
  const partitionFields = [
    uint32(number),
    uint64(start),
    uint64(size),
    id,
    Buffer.from([GPT_PARTITION_FORMAT, GUID_SIGNATURE_TYPE]),
  ]
  const devicePath = Buffer.concat([
    devicePathNode(HARD_DRIVE_SUBTYPE, ...partitionFields),
    devicePathNode(FILE_PATH_SUBTYPE, utf16String(file)),
    END_OF_DEVICE_PATH,
  ])
  return Buffer.concat([
    uint32(VARIABLE_ATTRIBUTES),
    uint32(LOAD_OPTION_ACTIVE),
    uint16(devicePath.length),
    utf16String(name),
    devicePath,
  ])
}

const devicePathNode = (subtype: number, ...parts: readonly Buffer[]): Buffer => {
  const content = Buffer.concat(parts)
  return Buffer.concat([Buffer.from([MEDIA_DEVICE_PATH, subtype]), uint16(content.length + 4), content])
}

const utf16String = (value: string): Buffer => Buffer.from(`${value}\0`, 'utf16le')
const uint16 = (value: number): Buffer => Buffer.from(Uint16Array.of(value).buffer)
const uint32 = (value: number): Buffer => Buffer.from(Uint32Array.of(value).buffer)
const uint64 = (value: number): Buffer => Buffer.from(BigUint64Array.of(BigInt(value)).buffer)
