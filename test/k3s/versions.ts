/** The k3s releases for tests that distinguish patch upgrades from minor upgrades. */
import { k3sRelease } from '../../lab/k3s/release.ts'
import { FIRST_VERSION, NEXT_VERSION } from './machines.ts'
import { testedK3s } from './tested-program.ts'

export const RELEASES = {
  first: await k3sRelease(testedK3s.binary, FIRST_VERSION),
  patch: await k3sRelease(testedK3s.next, FIRST_VERSION.replace('+k3s1', '+k3s2')),
  minor: await k3sRelease(testedK3s.nextMinor, NEXT_VERSION),
}

export type Release = keyof typeof RELEASES
