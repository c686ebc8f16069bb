/**
 * Searches for files in a unified kernel image (UKI) of Kairos' trusted boot. Its cpio archive holds the whole OS
 * (AuroraBoot: pkg/uki) and is too large to extract in memory, so only the file names are read.
 */
import { createReadStream } from 'node:fs'
import { open } from 'node:fs/promises'
import { SlotError } from '../slot-engine.ts'
import { decompressZstdFrames } from './zstd.ts'

/** The size of a section header in a PE (EFI) executable. */
const SECTION_BYTES = 40
/** The size of an entry header in a cpio archive (cpio(5), "New ASCII Format"). */
const ENTRY_BYTES = 110
const HEADERS_BYTES = 4_096
const END = 'TRAILER!!!'

export async function namesInUki(path: string, wanted: readonly string[]): Promise<ReadonlySet<string>> {
  const { start, bytes } = await sectionOf(path, '.initrd')
  const archive = new ByteReader(
    decompressZstdFrames(createReadStream(path, { start, end: start + bytes - 1 })),
  )
  const found = new Set<string>()
  try {
    while (found.size < wanted.length) {
      const entry = (await archive.take(ENTRY_BYTES)).toString('latin1')
      if (!/^07070[12]/.test(entry)) throw noUki(path)
      const number = (at: number): number => Number.parseInt(entry.slice(at, at + 8), 16)
      const nameBytes = number(94)
      // cpio aligns both entry headers and file data to four bytes.
      const name = (await archive.take(padded(ENTRY_BYTES + nameBytes) - ENTRY_BYTES))
        .toString('utf8', 0, nameBytes - 1)
        .replace(/^\.?\//, '')
      if (name === END) break
      if (wanted.includes(name)) found.add(name)
      await archive.skip(padded(number(54)))
    }
    return found
  } finally {
    await archive.close()
  }
}

const padded = (bytes: number): number => Math.ceil(bytes / 4) * 4

const noUki = (path: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${path} is not a unified kernel image (UKI) that contains a root file system`,
    'build the image with AuroraBoot',
  )

async function sectionOf(
  path: string,
  wanted: string,
): Promise<{ readonly start: number; readonly bytes: number }> {
  await using file = await open(path)
  const head = Buffer.alloc(HEADERS_BYTES)
  await file.read(head, 0, HEADERS_BYTES, 0)
  const at = head.readUInt32LE(60)
  if (at > HEADERS_BYTES - 24 || head.toString('latin1', at, at + 4) !== 'PE\0\0') throw noUki(path)
  const first = at + 24 + head.readUInt16LE(at + 20)
  for (let i = 0; i < head.readUInt16LE(at + 6); i++) {
    const section = head.subarray(first + i * SECTION_BYTES, first + (i + 1) * SECTION_BYTES)
    if (section.length < SECTION_BYTES) break
    if (section.toString('latin1', 0, 8).replace(/\0+$/, '') !== wanted) continue
    // A PE section header has two sizes, VirtualSize and SizeOfRawData. Use the smaller one, to exclude padding.
    return {
      start: section.readUInt32LE(20),
      bytes: Math.min(section.readUInt32LE(8), section.readUInt32LE(16)),
    }
  }
  throw noUki(path)
}

class ByteReader {
  readonly #source: AsyncGenerator<Uint8Array, void, undefined>
  #rest: Buffer = Buffer.alloc(0)

  constructor(source: AsyncGenerator<Uint8Array, void, undefined>) {
    this.#source = source
  }

  async take(bytes: number): Promise<Buffer> {
    while (this.#rest.length < bytes) this.#rest = Buffer.concat([this.#rest, await this.#next()])
    const taken = this.#rest.subarray(0, bytes)
    this.#rest = this.#rest.subarray(bytes)
    return taken
  }

  async skip(bytes: number): Promise<void> {
    let left = bytes
    while (left > this.#rest.length) {
      left -= this.#rest.length
      this.#rest = Buffer.from(await this.#next())
    }
    this.#rest = this.#rest.subarray(left)
  }

  async close(): Promise<void> {
    await this.#source.return()
  }

  async #next(): Promise<Uint8Array> {
    const { value } = await this.#source.next()
    if (value === undefined) throw new Error('the archive ends too early')
    return value
  }
}
