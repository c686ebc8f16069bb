import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import type { ConfigIssue } from '../../src/config/config-error.ts'
import { readReleaseSource } from '../../src/config/local/k3s-release.ts'
import { OFFICIAL_K3S, pinnedChecksum, releaseUrl } from '../../src/core/kubernetes/k3s-release.ts'

function read(env: Record<string, string>) {
  const errors: ConfigIssue[] = []
  return { ...readReleaseSource(env, errors), refused: errors.map(({ key }) => key) }
}

it('k3s is downloaded from its official GitHub release if MUSTER_K3S_MIRROR and MUSTER_K3S_TESTED are unset or blank', () => {
  expect(read({ MUSTER_K3S_MIRROR: '', MUSTER_K3S_TESTED: ' ' })).toEqual({ ...OFFICIAL_K3S, refused: [] })
  expect(releaseUrl(read({}), 'v1.36.3+k3s1', 'k3s-arm64')).toBe(
    'https://github.com/k3s-io/k3s/releases/download/v1.36.3%2Bk3s1/k3s-arm64',
  )
  const manual = readFileSync(`${import.meta.dirname}/../../docs/kubernetes.md`, 'utf8')
  expect(manual).toContain(`**${OFFICIAL_K3S.tested.version}**`)
})

it('setting MUSTER_K3S_MIRROR changes the URL from which k3s is downloaded, but not the expected checksums', () => {
  expect(read({ MUSTER_K3S_MIRROR: 'https://mirror.example/k3s/' })).toEqual({
    address: 'https://mirror.example/k3s',
    tested: OFFICIAL_K3S.tested,
    refused: [],
  })
  expect(read({ MUSTER_K3S_MIRROR: 'off' })).toMatchObject({ address: null, refused: [] })
})

it.each([
  ['MUSTER_K3S_MIRROR has no URL scheme', 'MUSTER_K3S_MIRROR', 'mirror.example'],
  ['the URL in MUSTER_K3S_MIRROR has a query string', 'MUSTER_K3S_MIRROR', 'https://mirror.example/?key=1'],
  ['MUSTER_K3S_TESTED is not a full k3s version', 'MUSTER_K3S_TESTED', '1.36'],
  ['MUSTER_K3S_TESTED contains a malformed checksum', 'MUSTER_K3S_TESTED', 'v1.36.3+k3s1 amd64=abc'],
])('reading the k3s download settings from the environment fails if %s', (_label, name, value) => {
  expect(read({ [name]: value }).refused).toEqual([name])
})

it('the default k3s releases of earlier muster releases keep their built-in checksums, also with a mirror', () => {
  const source = read({ MUSTER_K3S_MIRROR: 'https://mirror.example' })
  expect(pinnedChecksum(source, 'v1.36.3+k3s1', 'amd64')).toMatch(/^2f98a9f8/)
  expect(pinnedChecksum(source, 'v1.36.3+k3s1', 'arm64')).toMatch(/^c9a20910/)
  expect(pinnedChecksum(source, 'v1.36.5+k3s1', 'amd64')).toMatch(/^d73847bc/)
  expect(pinnedChecksum(source, 'v1.36.5+k3s1', 'arm64')).toMatch(/^135e34cb/)
  expect(pinnedChecksum(source, 'v1.36.4+k3s1', 'amd64')).toBeNull()
})
