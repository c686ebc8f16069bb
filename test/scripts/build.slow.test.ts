import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import { buildMuster } from '../../lab/boot/muster-build.ts'

it('a build under umask 077 makes packages that every user can read, and leaves the modes of shared directories alone', async () => {
  const umask = process.umask(0o077)
  onTestFinished(() => void process.umask(umask))
  const { tarball, deb } = await buildMuster()

  const tarballEntries = (await execa({ lines: true })`tar -tvf ${tarball}`).stdout
  const debEntries = (await execa({ lines: true })`dpkg-deb --contents ${deb}`).stdout
  expect(
    [...tarballEntries, ...debEntries].filter((line) => !/^(drwxr-xr-x|-rw.r-.r-.|l)/.test(line)),
  ).toEqual([])

  const directories = tarballEntries
    .filter((line) => line.startsWith('d'))
    .map((line) => line.replace(/^.*?muster-[^/]*\//, ''))
  expect(directories).toEqual(expect.arrayContaining(['lib/muster/', 'share/muster/', 'share/doc/muster/']))
  expect(directories.filter((path) => !path.includes('/muster/'))).toEqual([])
})
