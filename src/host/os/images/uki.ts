/**
 * Searches for files in a unified kernel image (UKI) of Kairos' trusted boot. Its cpio archive holds the whole OS
 * (AuroraBoot: pkg/uki) and is too large to extract in memory, so only the file names are read.
 */
import { createReadStream } from 'node:fs'
import { open } from 'node:fs/promises'
import { pipeline } from 'node:stream'
import { createZstdDecompress } from 'node:zlib'
import { SlotError } from '../slot-engine.ts'

/** The size of a section header in a PE (EFI) executable. */
const SECTION_HEADER_BYTES = 40
/** The size of an entry header in a cpio archive (cpio(5), "New ASCII Format"). */
const CPIO_HEADER_BYTES = 110
const PE_HEADERS_BYTES = 4_096
const CPIO_TRAILER_NAME = 'TRAILER!!!'

export async function namesInUki(
  path: string,
  searchedNames: readonly string[],
): Promise<ReadonlySet<string>> {
  const { start, bytes } = await findSection(path, '.initrd')
  const initrd = createReadStream(path, { start, end: start + bytes - 1 })
  const archive = new ByteReader(pipeline(initrd, createZstdDecompress(), () => undefined))

  const foundNames = new Set<string>()
  try {
    while (foundNames.size < searchedNames.length) {
      const header = (await archive.take(CPIO_HEADER_BYTES)).toString('latin1')
      if (!/^07070[12]/.test(header)) throw notUkiError(path)

      const hexFieldAt = (offset: number): number => Number.parseInt(header.slice(offset, offset + 8), 16)
      // The header has the length of the name at offset 94, and the size of the file at offset 54.
      const nameBytes = hexFieldAt(94)
      // cpio aligns both entry headers and file data to four bytes.
      const name = (await archive.take(alignToFour(CPIO_HEADER_BYTES + nameBytes) - CPIO_HEADER_BYTES))
        .toString('utf8', 0, nameBytes - 1)
        .replace(/^\.?\//, '')

      if (name === CPIO_TRAILER_NAME) break
      if (searchedNames.includes(name)) foundNames.add(name)
      await archive.skip(alignToFour(hexFieldAt(54)))
    }
    return foundNames
  } finally {
    await archive.close()
  }
}

const alignToFour = (bytes: number): number => Math.ceil(bytes / 4) * 4

const notUkiError = (path: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_IMAGE',
    `${path} is not a unified kernel image (UKI) that contains a root file system`,
    'build the image with AuroraBoot',
  )

async function findSection(
  path: string,
  sectionName: string,
): Promise<{ readonly start: number; readonly bytes: number }> {
  await using file = await open(path)
  const head = Buffer.alloc(PE_HEADERS_BYTES)
  await file.read(head, 0, PE_HEADERS_BYTES, 0)

  const peOffset = head.readUInt32LE(60)
  if (peOffset > PE_HEADERS_BYTES - 24 || head.toString('latin1', peOffset, peOffset + 4) !== 'PE\0\0') {
    throw notUkiError(path)
  }

  const sectionTableOffset = peOffset + 24 + head.readUInt16LE(peOffset + 20)
  for (let i = 0; i < head.readUInt16LE(peOffset + 6); i++) {
    const section = head.subarray(
      sectionTableOffset + i * SECTION_HEADER_BYTES,
      sectionTableOffset + (i + 1) * SECTION_HEADER_BYTES,
    )
    if (section.length < SECTION_HEADER_BYTES) break
    if (section.toString('latin1', 0, 8).replace(/\0+$/, '') !== sectionName) continue

    // A PE section header has two sizes, VirtualSize and SizeOfRawData. Use the smaller one, to exclude padding.
    return {
      start: section.readUInt32LE(20),
      bytes: Math.min(section.readUInt32LE(8), section.readUInt32LE(16)),
    }
  }

  throw notUkiError(path)
}

class ByteReader {
  readonly #source: AsyncIterator<Uint8Array, undefined>
  #buffered: Buffer = Buffer.alloc(0)

  constructor(source: AsyncIterable<Uint8Array>) {
    this.#source = source[Symbol.asyncIterator]()
  }

  async take(bytes: number): Promise<Buffer> {
    while (this.#buffered.length < bytes) {
      this.#buffered = Buffer.concat([this.#buffered, await this.#nextChunk()])
    }
    const taken = this.#buffered.subarray(0, bytes)
    this.#buffered = this.#buffered.subarray(bytes)
    return taken
  }

  async skip(bytes: number): Promise<void> {
    let remainingBytes = bytes
    while (remainingBytes > this.#buffered.length) {
      remainingBytes -= this.#buffered.length
      this.#buffered = Buffer.from(await this.#nextChunk())
    }
    this.#buffered = this.#buffered.subarray(remainingBytes)
  }

  async close(): Promise<void> {
    await this.#source.return?.()
  }

  async #nextChunk(): Promise<Uint8Array> {
    const { value } = await this.#source.next()
    if (value === undefined) throw new Error('the archive ends too early')
    return value
  }
}
