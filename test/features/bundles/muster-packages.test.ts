import { execFileSync } from 'node:child_process'
import { chownSync, mkdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { packInstalled } from '../../../src/features/bundles/build/muster-packages.ts'
import { putFile, testDirectory } from '../../directories.ts'

it('the files in a repackaged muster tarball belong to root, whoever owns the local installation', async () => {
  const directory = testDirectory()
  const files = ['bin/muster', 'lib/muster/muster.mjs']
  for (const file of files) {
    mkdirSync(join(directory, file, '..'), { recursive: true })
    writeFileSync(join(directory, file), '')
    if (process.getuid?.() === 0) chownSync(join(directory, file), 1000, 1000)
  }
  const tarball = join(directory, 'muster.tar.gz')
  await packInstalled(directory, 'muster', tarball, new AbortController().signal)
  const list = execFileSync('tar', ['--numeric-owner', '-tvzf', tarball], { encoding: 'utf8' })
  for (const file of files) expect(list).toMatch(new RegExp(`0/0 .* muster/${file}$`, 'm'))
})

it('unpacking a repackaged tarball under umask 027 leaves muster’s directories readable, and changes no other directory', async () => {
  const [installed, prefix] = [testDirectory(), testDirectory()]
  for (const file of ['bin/muster', 'lib/muster/carried/bin/wg', 'share/doc/muster/README.md'])
    putFile(join(installed, file), '')
  mkdirSync(join(prefix, 'bin'), { mode: 0o700 })
  const tarball = join(installed, 'muster.tar.gz')
  await packInstalled(installed, 'muster', tarball, new AbortController().signal)

  const script = 'umask 027; tar -xpzf "$0" --no-same-owner --strip-components=1 -C "$1"'
  execFileSync('sh', ['-c', script, tarball, prefix])

  const modeOf = (path: string): number => statSync(join(prefix, path)).mode & 0o777
  for (const path of ['lib/muster', 'lib/muster/carried', 'lib/muster/carried/bin', 'share/doc/muster'])
    expect(modeOf(path), path).toBe(0o755)
  expect(modeOf('bin')).toBe(0o700)
})
