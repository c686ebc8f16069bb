import { execFileSync } from 'node:child_process'
import {
  existsSync,
  linkSync,
  lstatSync,
  mkdirSync,
  readFileSync,
  readlinkSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { extractLayer } from '../../../../src/host/os/images/layers.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { digestOf } from './containers.ts'

it('extracting a container image layer writes files through a lower layer’s directory symlink, and keeps the symlink', async () => {
  const work = testDirectory()
  const tree = join(work, 'tree')
  putFile(join(tree, 'usr/lib+64/old'), 'old')
  symlinkSync('/usr/lib+64', join(tree, 'lib.64'))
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

  expect(readlinkSync(join(tree, 'lib.64'))).toBe('/usr/lib+64')
  expect(readFileSync(join(tree, 'usr/lib+64/deep/new'), 'utf8')).toBe('new')
  expect(lstatSync(join(tree, 'usr/lib+64/same')).nlink).toBe(2)
  expect(existsSync(join(tree, 'usr/lib+64/old'))).toBe(false)
  expect(readlinkSync(join(tree, 'points'))).toBe('lib.64/deep')
})

it('extracting a container image layer accepts dates before 1970 and a missing end-of-archive marker', async () => {
  const work = testDirectory()
  const [tree, upper] = [join(work, 'tree'), join(work, 'upper')]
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
