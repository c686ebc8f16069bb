import { createHash } from 'node:crypto'
import { cp, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { artefactOf, type ContentNode, type Nodes, sha256, testNodes } from './nodes.ts'

const RELEASED_FILES = join(import.meta.dirname, '../../fixtures/b34da5e0/content')
const bytesOf = (seed: string): Buffer =>
  createHash('shake256', { outputLength: 3_000_000 }).update(seed).digest()
const WHOLE = bytesOf('whole')
const PART = bytesOf('part')

/** Starts a node on the files that an earlier release left. */
async function startOnReleasedFiles(): Promise<{ readonly nodes: Nodes; readonly node: ContentNode }> {
  const nodes = testNodes()
  const directory = await nodes.directory()
  await cp(RELEASED_FILES, directory, { recursive: true })
  await writeFile(join(directory, sha256(WHOLE)), WHOLE)
  // The partial file has the full length, but contains holes.
  await writeFile(join(directory, `${sha256(PART)}.part`), Buffer.from(PART).fill(0, 500_000, 900_000))
  return { nodes, node: await nodes.start({ directory }) }
}

it('after a muster update, complete downloads that the earlier release left on disk are reused, and partial ones are downloaded again', async () => {
  const { nodes, node } = await startOnReleasedFiles()
  const origin = await nodes.origin(PART)
  expect(await node.content.find(sha256(WHOLE))).toBe(join(node.directory, sha256(WHOLE)))
  const path = await node.content.ensure(artefactOf(PART, origin.url))
  expect(sha256(await readFile(path))).toBe(sha256(PART))
  expect(origin.sent).toBe(PART.length)
  expect((await readdir(node.directory)).filter((name) => name.includes('.'))).toEqual([])
})
