/** The k3s releases for tests that distinguish patch upgrades from minor upgrades. */
import { copyFile } from 'node:fs/promises'
import { execa } from 'execa'
import { installK3s } from '../../lab/k3s/install.ts'
import { FIRST_VERSION, NEXT_VERSION } from './machines.ts'
import { testedK3s } from './tested-program.ts'

const RELEASES = {
  first: { binary: testedK3s.binary, fakeVersion: FIRST_VERSION },
  patch: { binary: testedK3s.next, fakeVersion: FIRST_VERSION.replace('+k3s1', '+k3s2') },
  minor: { binary: testedK3s.nextMinor, fakeVersion: NEXT_VERSION },
}

export type Release = keyof typeof RELEASES

export async function installRelease(release: Release, path: string): Promise<void> {
  const { binary, fakeVersion } = RELEASES[release]
  if (binary === null) await installK3s(path, { version: fakeVersion })
  else await copyFile(binary, path)
}

export async function versionOf(release: Release): Promise<string> {
  const { binary, fakeVersion } = RELEASES[release]
  return binary === null ? fakeVersion : ((await execa(binary, ['--version'])).stdout.split(' ')[2] ?? '')
}
