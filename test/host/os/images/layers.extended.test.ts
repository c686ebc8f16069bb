// @module-tag root
import { spawnSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { SlotError } from '../../../../src/host/os/slot-engine.ts'
import { useEmptyDirectory } from '../../../directories.ts'
import { TEST_LONG } from '../../../options.ts'
import { containerOf, indexOf, writeLayout } from './containers.ts'
import { directory, type Entry, file, hardLink, layerOf, listing, siteIn, symlink } from './layer-stacks.ts'

const RUNS = { numRuns: TEST_LONG ? 300 : 40 }
const OPAQUE = '.wh..wh..opq'

const work = useEmptyDirectory()
const site = siteIn(work)

const targets = fc.constantFrom('a', 'b', 'a/b', '.', '../a', '../outside', site.outside)
const attributes = fc.record({ mode: fc.constantFrom(0o755, 0o700, 0o1777), uid: fc.nat(2), gid: fc.nat(2) })
const files = (path: string): fc.Arbitrary<Entry> =>
  fc.tuple(attributes, fc.nat(99)).map(([more, text]) => ({ ...file(path, String(text)), ...more }))
const directories = (path: string): fc.Arbitrary<Entry> =>
  attributes.map((more) => ({ ...directory(path), ...more }))
const symlinks = (path: string): fc.Arbitrary<Entry> => targets.map((target) => symlink(path, target))

/** The contents of a directory as builders write them: each path occurs once, and after its parent. */
function builtEntries(parent: string, depth: number): fc.Arbitrary<Entry[]> {
  const children = ['a', 'b'].map((name) => {
    const path = join(parent, name)
    const whiteout = fc.constant(file(join(parent, `.wh.${name}`)))
    const leaf = fc.oneof(files(path), symlinks(path), symlinks(path), whiteout).map((entry) => [entry])
    if (depth === 0) return leaf
    const tree = fc.tuple(directories(path), builtEntries(path, depth - 1)).map((parts) => parts.flat())
    return fc.oneof(fc.constant([]), leaf, leaf, tree, tree, tree)
  })
  const opaque = fc.constantFrom<Entry[]>([], [], [], [file(join(parent, OPAQUE))])
  return fc.tuple(opaque, ...children).map((parts) => parts.flat())
}

const parents = fc.array(fc.constantFrom('a', 'b'), { maxLength: 2 }).map((names) => join(...names))
const paths = fc.tuple(parents, fc.constantFrom('a', 'b', 'c')).map((parts) => join(...parts))

/** An entry without entries for its parents, which may be symlinks. */
const looseEntries: fc.Arbitrary<Entry> = fc.oneof(
  paths.chain(files),
  paths.chain(directories),
  paths.chain(symlinks),
  fc.tuple(parents, paths).map(([parent, target]) => hardLink(join(parent, 'linked'), target)),
  fc.tuple(parents, fc.constantFrom('.wh.a', '.wh.c', OPAQUE)).map((parts) => file(join(...parts))),
)

function unpackWithUmoci(layers: readonly Buffer[]): string {
  const folder = join(work, 'umoci')
  const tree = join(folder, 'tree')
  rmSync(folder, { recursive: true, force: true })
  const built = containerOf(layers)
  const layout = writeLayout(join(folder, 'layout'), built, indexOf([{ built, architecture: 'amd64' }]))
  const { status, stderr } = spawnSync('umoci', ['raw', 'unpack', '--image', `${layout}:v1`, tree])
  // umoci refuses a whiteout below a symlink loop, whereas muster finds nothing to delete.
  fc.pre(!/\.wh\..*too many levels/.test(String(stderr)))
  expect(status, String(stderr)).toBe(0)
  return tree
}

it('extracting random layers gives the same files as umoci, and changes nothing beside the target', async () => {
  const steps = fc.record({ built: builtEntries('', 2), loose: fc.array(looseEntries, { maxLength: 2 }) })
  const property = fc.property(fc.array(steps, { minLength: 2, maxLength: 3 }), async (stack) => {
    site.reset()
    const before = site.surroundings()
    const layers: Buffer[] = []
    const add = async (entries: readonly Entry[]): Promise<void> => {
      const layer = await layerOf(entries)
      await site.extract(layer)
      layers.push(layer)
    }
    // Give the symlinks that lead to `outside` on this computer a target in the image too.
    await add([file(join(site.outside, 'a/c')), file('outside/a/c')])
    for (const { built, loose } of stack) {
      await add(built)
      for (const entry of loose)
        await add([entry]).catch((error: Error) =>
          expect(error.message).toMatch(/is neither a directory nor|is a hard link to/),
        )
    }
    expect(site.surroundings()).toEqual(before)
    expect(listing(site.tree)).toEqual(listing(unpackWithUmoci(layers)))
  })
  await fc.assert(property, RUNS)
})

it('extracting layers with repeated and unordered entries changes nothing beside the target', async () => {
  const layers = fc.array(looseEntries, { minLength: 1, maxLength: 6 })
  const property = fc.property(fc.array(layers, { minLength: 1, maxLength: 3 }), async (stack) => {
    site.reset()
    const before = site.surroundings()
    for (const entries of [[symlink('a', site.outside), symlink('b/a', '../../outside')], ...stack]) {
      await site.extract(await layerOf(entries)).catch((error) => expect(error).toBeInstanceOf(SlotError))
      expect(site.surroundings()).toEqual(before)
    }
  })
  await fc.assert(property, RUNS)
})
