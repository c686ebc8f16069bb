import { expect, it } from 'vitest'
import { upgradeCommands } from '../../../src/features/bundles/cli/bundle-text.ts'
import type { BundleManifest } from '../../../src/features/bundles/manifest.ts'

const SUM = 'a'.repeat(64)

type SystemFile = BundleManifest['files'][number]

const linesOf = (...files: Partial<SystemFile>[]): string[] => {
  const file = {
    path: 'os/x',
    what: 'os',
    name: 'os.img',
    arch: null,
    source: null,
    sha256: SUM,
    size: 1,
  } as const
  const bundle: BundleManifest = {
    ...{ apiVersion: 'muster/v1', at: '2026-01-01T00:00:00.000Z', network: 'site' },
    distribution: { kind: 'k3s', version: null },
    files: files.map((each) => ({ ...file, ...each })),
  }
  return upgradeCommands(bundle).map((line) => line.trim())
}

const imageFor = (arch: string, version = 'v2'): Partial<SystemFile> => ({
  ...{ arch, name: `${arch}-${version}.img`, source: `https://files.test/${arch}/${version}.img` },
})

it('the summary of an offline bundle combines the amd64 and arm64 images of an OS version in one suggested `muster upgrade` command', () => {
  const wordFor = (arch: string, version: string) =>
    `${arch}=https://files.test/${arch}/${version}.img@sha256:${SUM}`
  expect(
    linesOf(imageFor('amd64'), imageFor('arm64'), imageFor('amd64', 'v3'), imageFor('arm64', 'v3')),
  ).toEqual([
    `muster upgrade ${wordFor('amd64', 'v2')} ${wordFor('arm64', 'v2')}`,
    `muster upgrade ${wordFor('amd64', 'v3')} ${wordFor('arm64', 'v3')}`,
  ])
  expect(linesOf({ what: 'container', name: 'os.tar', architectures: ['amd64', 'arm64'] })).toEqual([
    'muster upgrade bundle:os.tar --arch amd64 arm64',
  ])
})

it('the summary of an offline bundle suggests a `muster upgrade` command in which the OS image’s name is shell-quoted', () => {
  expect(linesOf(imageFor('arm64'), {})).toEqual([
    'muster upgrade bundle:arm64-v2.img',
    'muster upgrade bundle:os.img',
  ])
  expect(linesOf({ name: "x; echo 'y' z" })).toEqual(["muster upgrade 'bundle:x; echo '\\''y'\\'' z'"])
})
