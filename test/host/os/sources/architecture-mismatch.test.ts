import { expect, it } from 'vitest'
import type { Command } from '../../../../src/core/plan/commands.ts'
import { architectureMismatch } from '../../../../src/host/os/sources/architecture-mismatch.ts'

const upgrade = (...arches: (string | null)[]): Command => ({
  verb: 'upgrade',
  target: {
    version: 'v2',
    images: arches.map((arch) => ({
      digest: 'a'.repeat(64),
      arch,
      size: null,
      source: null,
      signature: null,
    })),
  },
  policy: {
    canary: 0,
    maxUnavailable: 1,
    acceptDowntime: false,
    snapshot: false,
    healthDeadlineMs: 60_000,
    window: null,
  },
  dryRun: true,
})
const self = (slot: string | null) => () => ({ os: { slot, version: null, digest: null } })

it('an OS upgrade is refused on an amd64 machine if the upgrade has only an arm64 image', () => {
  expect(architectureMismatch(upgrade('arm64'), self('a'), 'amd64')).toMatchObject({
    ok: false,
    message: expect.stringMatching(/needs .*amd64.* only .*arm64/),
  })
})

it('muster reports no CPU architecture mismatch for an OS upgrade with a matching image, with an image of unspecified architecture, or on a machine without OS slots', () => {
  expect(architectureMismatch(upgrade('arm64', 'amd64'), self('a'), 'amd64')).toBeNull()
  expect(architectureMismatch(upgrade(null), self('a'), 'amd64')).toBeNull()
  expect(architectureMismatch(upgrade('arm64'), self(null), 'amd64')).toBeNull()
})
