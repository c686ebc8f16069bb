import { expect, it } from 'vitest'
import { findVersionConflict } from '../../../src/core/kubernetes/data-version.ts'

const release = (minor: number): string => `v1.${minor}.3+k3s1`

const reasonFor = (minor: number, dataMinor: number | null, servers: number[] = [], isBackup = false) =>
  findVersionConflict(
    release(minor),
    dataMinor === null ? null : { version: release(dataMinor), isBackup },
    servers.map(release),
  )?.reason ?? null

it.each([false, true])('only the same and the next minor version may start (a backup: %s)', (isBackup) => {
  expect([35, 36, 37, 38].map((minor) => reasonFor(minor, 36, [], isBackup))).toEqual([
    expect.stringContaining('is an older minor version than v1.36.3'),
    null,
    null,
    expect.stringContaining('skips a minor version after v1.36.3'),
  ])
})

it('an older patch release may start, because --allow-downgrade permits it', () => {
  expect(findVersionConflict('v1.36.2+k3s1', { version: release(36), isBackup: false }, [])).toBeNull()
})

it('k0s has the same limits', () => {
  expect(
    findVersionConflict('v1.35.1+k0s.0', { version: 'v1.36.1+k0s.0', isBackup: false }, []),
  ).not.toBeNull()
})

it('a server may return to the previous minor version only while another server runs that version', () => {
  expect(reasonFor(36, 37, [37, 36])).toBeNull()
  expect(reasonFor(36, 37, [37, 37])).toContain('older')
  expect(reasonFor(35, 37, [35])).toContain('older')
  expect(reasonFor(36, 37, [36], true)).toContain('older')
})

it('a server may not skip a minor version to catch up with the other servers', () => {
  expect(reasonFor(37, 35, [37])).toContain('skips')
})

it('a server without data must suit the data of one of the other servers', () => {
  expect([reasonFor(35, null), reasonFor(36, null, [37, 36]), reasonFor(37, null, [36])]).toEqual([
    null,
    null,
    null,
  ])
  expect(reasonFor(35, null, [36, 37])).toContain('older')
  expect(reasonFor(38, null, [36])).toContain('skips')
})

it('a required release of etcd may not be skipped, except by a restore', () => {
  const version = 'v1.36.1+k3s1'
  expect(findVersionConflict(release(37), { version, isBackup: false }, [])?.reason).toContain('etcd 3.7')
  expect(findVersionConflict(release(37), { version, isBackup: true }, [])).toBeNull()
})
