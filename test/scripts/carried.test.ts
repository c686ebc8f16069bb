import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { whyNoTools } from '../../scripts/carried.ts'

it('the release build prints an `apt install` command if programs for the tarball, such as restic, are missing on the build machine', () => {
  using bin = mkdtempDisposableSync(join(tmpdir(), 'muster-tools-'))
  for (const name of ['dpkg-query', 'ip', 'ss', 'mke2fs', 'sfdisk', 'tar', 'wg'])
    writeFileSync(join(bin.path, name), '')
  expect(whyNoTools([bin.path])).toMatch(
    /apt install e2fsprogs iputils-arping restic rsync util-linux wireguard-go$/,
  )
})

it('the release build says that it requires Debian on a computer without dpkg', () => {
  expect(whyNoTools([])).toContain('Debian or Ubuntu')
})
