import { execFileSync } from 'node:child_process'
import {
  existsSync,
  linkSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  statSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { extractLayer } from '../../../../src/host/os/images/layers.ts'
import { putFile, testDirectory, useEmptyDirectory } from '../../../directories.ts'
import { digestOf } from './containers.ts'
import { directory, file, hardLink, layerOf, siteIn, symlink } from './layer-stacks.ts'

it('extracting a container image layer writes files through a lower layer’s directory symlink, and keeps the symlink', async () => {
  const work = testDirectory()
  const tree = join(work, 'tree')
  putFile(join(tree, 'usr/lib+64/old'), 'old')
  symlinkSync('usr/lib+64', join(tree, 'lib.64'))
  const upper = join(work, 'upper')
  putFile(join(upper, 'lib.64/deep/new'), 'new')
  linkSync(join(upper, 'lib.64/deep/new'), join(upper, 'lib.64/same'))
  writeFileSync(join(upper, 'lib.64/.wh.old'), '')
  symlinkSync('lib.64/deep', join(upper, 'points'))
  const layer = join(work, 'layer.tar')
  // Omit directory entries, because an entry for `lib.64` would replace the symlink.
  const files = ['lib.64/deep/new', 'lib.64/same', 'lib.64/.wh.old', 'points']
  execFileSync('tar', ['-c', '-f', layer, '-C', upper, ...files])

  await extractLayer(layer, `sha256:${digestOf(readFileSync(layer))}`, tree, 'test')

  expect(readlinkSync(join(tree, 'lib.64'))).toBe('usr/lib+64')
  expect(readFileSync(join(tree, 'usr/lib+64/deep/new'), 'utf8')).toBe('new')
  expect(lstatSync(join(tree, 'usr/lib+64/same')).nlink).toBe(2)
  expect(existsSync(join(tree, 'usr/lib+64/old'))).toBe(false)
  expect(readlinkSync(join(tree, 'points'))).toBe('lib.64/deep')
})

it('extracting a container image layer accepts dates before 1970 and a missing end-of-archive marker', async () => {
  const work = testDirectory()
  const tree = join(work, 'tree')
  const upper = join(work, 'upper')
  for (const each of [tree, upper]) mkdirSync(each)
  writeFileSync(join(upper, 'old'), 'old')
  const layer = join(work, 'layer.tar')
  const options = ['--format=gnu', '--mtime=1969-07-20T20:17:00Z', '--blocking-factor=1']
  execFileSync('tar', ['-c', '-f', layer, ...options, '-C', upper, 'old'])
  const whole = readFileSync(layer)
  const ending = whole.length - 2 * 512
  expect(whole.subarray(ending).some((byte) => byte !== 0)).toBe(false)
  writeFileSync(layer, whole.subarray(0, ending))

  await extractLayer(layer, `sha256:${digestOf(readFileSync(layer))}`, tree, 'test')

  expect(statSync(join(tree, 'old')).mtime.toISOString()).toBe('1969-07-20T20:17:00.000Z')
  writeFileSync(layer, whole.subarray(0, 700))
  const cut = extractLayer(layer, `sha256:${digestOf(whole)}`, tree, 'test')
  await expect(cut).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_IMAGE' })
})

describe('extracting a layer over symlinks that lead out of the image', () => {
  const site = siteIn(useEmptyDirectory())
  beforeEach(async () => {
    site.reset()
    await site.extract(
      await layerOf([symlink('out', site.outside), symlink('d/a', '..'), file('etc/x', 'x')]),
    )
    const before = site.surroundings()
    return () => expect(site.surroundings()).toEqual(before)
  })
  const read = (path: string): string => readFileSync(join(site.tree, path), 'utf8')

  it('replaces a symlink with nested opaque directories', async () => {
    const opaque = ['out', 'out/a'].flatMap((path) => [directory(path), file(`${path}/.wh..wh..opq`)])
    await site.extract(await layerOf(opaque))
    expect(readdirSync(join(site.tree, 'out'), { recursive: true })).toEqual(['a'])
  })

  it('replaces a file with a directory, and accepts absolute names', async () => {
    await site.extract(
      await layerOf([directory('etc/x'), file('etc/x/y', 'y'), file(join(site.outside, 'c'), 'c')]),
    )
    expect([read('etc/x/y'), read(join(site.outside, 'c'))]).toEqual(['y', 'c'])
  })

  it('keeps the layer’s own files if a whiteout follows them', async () => {
    await site.extract(await layerOf([file('etc/y'), file('etc/.wh.y'), file('etc/.wh..wh..opq')]))
    expect(readdirSync(join(site.tree, 'etc'))).toEqual(['y'])
  })

  it('creates hard links to a lower layer’s file, whatever form their names have', async () => {
    const names = ['./new/one', 'a\\b*', join(site.outside, 'two')]
    await site.extract(
      await layerOf([...names.map((name) => hardLink(name, 'etc/x')), hardLink('last', 'new/one')]),
    )
    expect(statSync(join(site.tree, 'etc/x')).nlink).toBe(5)
  })

  it('gives an existing directory the layer’s mode and time', async () => {
    const mtime = new Date(5_000)
    await site.extract(await layerOf([{ ...directory('etc'), mode: 0o750, mtime }, file('etc/.wh.y')]))
    expect(statSync(join(site.tree, 'etc'))).toMatchObject({ mode: 0o40750, mtimeMs: 5_000 })
    expect(read('etc/x')).toBe('x')
  })

  it.each([
    ['a name with ".."', [file('a/../../outside/c')], /leads outside/],
    ['a whiteout of ".."', [file('.wh...')], /names no file/],
    ['a file below a lower layer’s symlink', [file('out/c')], /\/out is neither/],
    ['a file below its own symlink', [symlink('own', site.outside), file('own/c')], /own\/c/],
    ['a hard link through a symlink', [hardLink('c', 'out/c')], /\/out is neither/],
    ['a hard link with ".."', [hardLink('c', '../outside/c')], /\/outside is neither/],
    [
      'a file whose parent the layer has replaced through a symlink',
      [symlink('d/a/d', site.outside), file('d/c')],
      /\/d is neither/,
    ],
  ])('refuses %s', async (_, entries, message) => {
    await expect(site.extract(await layerOf(entries))).rejects.toThrow(message)
  })

  it('refuses a file below a symlink whose name is not UTF-8', async () => {
    const link = Buffer.concat([Buffer.from(`${site.tree}/`), Buffer.of(0xff)])
    symlinkSync(site.outside, link)
    const script = `name=$(printf '\\377'); mkdir $name; touch $name/c; tar -c $name/c; rm -r $name`
    const layer = execFileSync('sh', ['-c', script], { cwd: testDirectory() })
    await expect(site.extract(layer)).rejects.toThrow(/is neither/)
    unlinkSync(link)
  })
})

describe('extracting a layer over a base in which /lib is a symlink to /usr/lib', () => {
  const site = siteIn(useEmptyDirectory())
  beforeEach(async () => {
    site.reset()
    await site.extract(await layerOf([file('usr/lib/a', 'old'), symlink('lib', 'usr/lib'), file('sbin/x')]))
  })

  it.each([
    [
      'a new file that was written through the symlink',
      [file('lib/b', 'new'), hardLink('link', 'usr/lib/b')],
      'new',
    ],
    ['a file in a new directory', [file('lib/d/b', 'new'), hardLink('link', 'usr/lib/d/b')], 'new'],
    ['a replaced file, through the symlink', [file('usr/lib/a', 'new'), hardLink('link', 'lib/a')], 'new'],
    ['a file that a later entry replaces', [hardLink('link', 'lib/a'), file('usr/lib/a', 'new')], 'old'],
    ['a file whose name the layer uses elsewhere', [file('etc/a', 'new'), hardLink('link', 'lib/a')], 'old'],
    [
      'a file beside a directory that replaces the symlink',
      [directory('lib'), file('lib/a', 'new'), hardLink('link', 'usr/lib/a')],
      'old',
    ],
  ])('creates a hard link to %s', async (_, entries, content) => {
    await site.extract(await layerOf(entries))
    expect(readFileSync(join(site.tree, 'link'), 'utf8')).toBe(content)
  })

  it('ignores the whiteouts in a directory that the layer replaces with a file', async () => {
    await site.extract(await layerOf([file('sbin', 'new'), file('sbin/.wh.x')]))
    expect(readFileSync(join(site.tree, 'sbin'), 'utf8')).toBe('new')
  })
})
