import { appendFile, copyFile, readFile, stat, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { ContentStore } from '../../../src/host/downloads/store.ts'
import { useEmptyDirectory } from '../../directories.ts'
import { MEBIBYTE, randomContent, sha256 } from './nodes.ts'

const root = useEmptyDirectory()

const BYTES = randomContent(20 * MEBIBYTE)
const SUM = sha256(BYTES)

/** Appends the missing bytes up to `end`, and returns the offset at which the download resumed. */
async function fill(store: ContentStore, end = BYTES.length): Promise<number> {
  const part = await store.openPartial(SUM)
  const resumedAt = part.bytes
  for (let at = resumedAt; at < end; at += 64 * 1024)
    await part.append(BYTES.subarray(at, Math.min(end, at + 64 * 1024)))
  if (end < BYTES.length) await part.close()
  else {
    expect(part.checksum()).toBe(SUM)
    await store.complete(SUM, part)
  }
  return resumedAt
}

describe('a partial download', () => {
  it('continues after the last written byte if the daemon restarts', async () => {
    await fill(await ContentStore.open(root), 13 * MEBIBYTE + 5)
    const store = await ContentStore.open(root)
    expect(await fill(store)).toBe(13 * MEBIBYTE + 5)
    expect(sha256(await readFile(store.path(SUM)))).toBe(SUM)
    expect((await stat(store.path(SUM))).mode & 0o777).toBe(0o755)
  })

  it('continues from the last offset that was flushed to disk if the machine loses power', async () => {
    await fill(await ContentStore.open(root), 13 * MEBIBYTE + 5)
    // Unsynced data reads as zeros.
    const part = join(root, `${SUM}.part`)
    await truncate(part, 8 * MEBIBYTE + 1)
    await truncate(part, 13 * MEBIBYTE + 5)
    await writeFile(join(root, 'boot'), 'another run of the kernel')
    const store = await ContentStore.open(root)
    expect(await fill(store)).toBe(8 * MEBIBYTE)
    expect(sha256(await readFile(store.path(SUM)))).toBe(SUM)
  })

  it('is discarded if its checksum is wrong', async () => {
    const store = await ContentStore.open(root)
    const part = await store.openPartial(SUM)
    await part.append(randomContent(100))
    expect(part.checksum()).not.toBe(SUM)
    await part.discard()
    expect(await store.names()).toEqual({ complete: [], partial: [] })
  })
})

describe('the local cache of downloaded files', () => {
  it('deletes a cached file whose content does not match its checksum', async () => {
    await writeFile(join(root, SUM), BYTES.subarray(1))
    const store = await ContentStore.open(root)
    expect(await store.openVerified(SUM)).toBeNull()
    expect(await store.names()).toEqual({ complete: [], partial: [] })
  })

  it('stores one copy of a file that is imported twice, and does not store a file with the wrong checksum', async () => {
    const source = join(root, 'source')
    const directory = join(root, 'store')
    await writeFile(source, BYTES)
    const store = await ContentStore.open(directory)
    for (const wanted of [null, SUM])
      expect(await store.adopt(source, wanted)).toEqual({ found: SUM, size: BYTES.length })
    await copyFile(source, `${source}2`)
    await appendFile(`${source}2`, 'more')
    expect((await store.adopt(`${source}2`, SUM)).found).not.toBe(SUM)
    expect(await store.names()).toEqual({ complete: [SUM], partial: [] })
    expect(await store.collectGarbage(new Set())).toEqual([SUM])
  })

  it('rejects a file that would leave less than the minimum of free disk space', async () => {
    const store = await ContentStore.open(root)
    await expect(store.assertFreeSpace(2 ** 50, 'an image')).rejects.toMatchObject({
      code: 'MUSTER_E_CONTENT_SPACE',
    })
  })
})
