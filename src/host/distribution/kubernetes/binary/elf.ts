/** Reads a binary's architecture from its ELF header (elf(5)). */
import { readRange } from '../../../base/files/file-part.ts'

export type Architecture = 'amd64' | 'arm64' | 'arm'

export type BinaryFormat =
  | { readonly kind: 'elf'; readonly architecture: Architecture | 'other' }
  | { readonly kind: 'script' }
  | { readonly kind: 'none' }

/** Returns this machine's architecture as a GOARCH name, or null if k3s does not support it. */
export function hostArchitecture(arch: string = process.arch): Architecture | null {
  switch (arch) {
    case 'x64':
      return 'amd64'
    case 'arm64':
      return 'arm64'
    case 'arm':
      return 'arm'
    default:
      return null
  }
}

export async function readBinaryFormat(path: string): Promise<BinaryFormat> {
  return parseBinaryFormat(await readRange(path, 0, 20))
}

export function parseBinaryFormat(header: Uint8Array): BinaryFormat {
  const bytes = Buffer.from(header)
  if (bytes.subarray(0, 2).toString('latin1') === '#!') return { kind: 'script' }
  if (bytes.length < 20 || bytes.subarray(0, 4).toString('latin1') !== '\x7fELF') return { kind: 'none' }

  const isLittleEndian = bytes[5] === 1
  const machine = isLittleEndian ? bytes.readUInt16LE(18) : bytes.readUInt16BE(18)
  return { kind: 'elf', architecture: ELF_MACHINES[machine] ?? 'other' }
}

/** Maps the ELF header's `e_machine` field to an architecture. */
const ELF_MACHINES: Readonly<Record<number, Architecture>> = { 40: 'arm', 62: 'amd64', 183: 'arm64' }
