import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { BlockIndex } from '../../../src/host/downloads/blocks/block-index.ts'
import {
  BLOCK_BYTES,
  computeBlockIds,
  selectMissingBlocks,
} from '../../../src/host/downloads/blocks/blocks.ts'
import { ContentStore } from '../../../src/host/downloads/store.ts'
import { MEBIBYTE, randomContent, sha256, testNodes } from './nodes.ts'

/** Transfers the bytes as a delta, and returns how many bytes the receiver did not already have. */
async function exchange(index: BlockIndex, bytes: Uint8Array): Promise<number> {
  const piece = await index.assembleChunk(await computeBlockIds(bytes), bytes.length)
  if (piece === null) throw new Error('the IDs were refused')
  const lacking = selectMissingBlocks(bytes, piece.missingBitmap)
  piece.fill(lacking)
  expect(sha256(Buffer.concat([...piece.takeReadyBytes()]))).toBe(sha256(bytes))
  return lacking.length
}

describe('a delta transfer of part of an OS image', () => {
  it('sends only the blocks that the receiver does not already have in an installed OS image', async () => {
    const nodes = testNodes()
    const old = Array.from({ length: 6 }, () => randomContent(BLOCK_BYTES))
    const slots = [old.slice(0, 4), old.slice(3)].map((blocks) => nodes.file(Buffer.concat(blocks)))
    const index = await BlockIndex.of(await Promise.all(slots))
    const reusable = [...old, Buffer.alloc(BLOCK_BYTES)]
    const choices = fc.array(fc.nat(reusable.length + 1), { minLength: 1, maxLength: 30, size: 'max' })
    await fc.assert(
      fc.property(choices, fc.nat(BLOCK_BYTES - 1), async (chosen, tail) => {
        const bytes = Buffer.concat([
          ...chosen.map((i) => reusable[i] ?? randomContent(BLOCK_BYTES)),
          randomContent(tail),
        ])
        expect(await exchange(index, bytes)).toBe(
          chosen.filter((i) => i >= reusable.length).length * BLOCK_BYTES + tail,
        )
      }),
      { numRuns: 40 },
    )
  })

  it('downloads blocks instead of reusing them if the receiver’s installed image has been corrupted, truncated or deleted', async () => {
    const bytes = randomContent(4 * BLOCK_BYTES)
    const slot = await testNodes().file(bytes)
    const index = await BlockIndex.of([join(slot, 'missing'), slot])
    await writeFile(slot, Buffer.from(bytes).fill(7, 5_000, 5_100))
    expect(await exchange(index, bytes)).toBe(BLOCK_BYTES)
    await writeFile(slot, bytes.subarray(0, 5_000))
    expect(await exchange(index, bytes)).toBe(3 * BLOCK_BYTES)
    await rm(slot)
    expect(await exchange(index, bytes)).toBe(bytes.length)
  })

  it('rejects a block hash list or block data whose length does not match the expected size', async () => {
    const index = await BlockIndex.of([])
    const ids = await computeBlockIds(randomContent(BLOCK_BYTES))
    expect(await index.assembleChunk(ids, BLOCK_BYTES + 1)).toBeNull()
    for (const length of [0, 1, 2 * BLOCK_BYTES])
      expect((await index.assembleChunk(ids, BLOCK_BYTES))?.fill(randomContent(length))).toBe(false)
  })
})

describe('downloading an OS image from a peer', () => {
  const old = randomContent(9 * MEBIBYTE)
  const image = Buffer.concat([
    old.subarray(MEBIBYTE),
    randomContent(MEBIBYTE / 2),
    old.subarray(0, MEBIBYTE),
    randomContent(9),
  ])

  it.each([0, 10_001])(
    'reuses blocks from a similar local image if the download starts at byte offset %d',
    async (offset) => {
      const nodes = testNodes()
      const artefact = await (await nodes.start()).content.adoptLocal(await nodes.file(image))
      const directory = await nodes.directory()
      const part = await (await ContentStore.open(directory)).openPartial(artefact.sha256)
      await part.append(image.subarray(0, offset))
      await part.close()
      const { content, log } = await nodes.start({ directory })
      const path = await content.ensure(artefact, { similarFiles: [await nodes.file(old)] })
      expect(sha256(await readFile(path))).toBe(artefact.sha256)
      const fields = log.find(({ event }) => event === 'content.fetched')?.fields
      expect(fields?.fromPeers).toBe(image.length - offset)
      expect(fields?.sentByPeers).toBeLessThan(0.55 * MEBIBYTE)
    },
  )
})
