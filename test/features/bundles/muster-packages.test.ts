import { execFileSync } from 'node:child_process'
import { chownSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { packInstalled } from '../../../src/features/bundles/build/muster-packages.ts'
import { testDirectory } from '../../directories.ts'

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
