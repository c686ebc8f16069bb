/** Reads the stored versions of a server's data. data-guard.extended.test.ts tests what the reconciler starts. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { KubernetesSpec } from '../../../../../src/core/plan/specs.ts'
import { readDataVersion } from '../../../../../src/host/distribution/kubernetes/binary/data-guard.ts'
import { testDirectory } from '../../../../directories.ts'
import { BACKUP } from '../../faults.ts'
import { k3sOrder } from '../../k3s/fixtures.ts'

const FIXTURES = join(import.meta.dirname, '../../../../fixtures')

function versionOf(state: string, more: Partial<KubernetesSpec<'k3s'>>, dataEpoch = more.epoch ?? 1) {
  const spec = k3sOrder({ action: 'run', ...more })
  const data = { isPresent: true, hasLog: true, marker: { genesis: spec.genesis, epoch: dataEpoch } }
  return readDataVersion(spec, data, state, { membership: 'member', serverVersions: [] })?.version
}

it('the version of a restore counts only once the data has the restore’s epoch', () => {
  const state = join(FIXTURES, 'data-version')
  expect([versionOf(state, { epoch: 1 }), versionOf(state, { epoch: 2 })]).toEqual([
    'v1.34.1+k3s1',
    'v1.33.10+k3s1',
  ])
})

it('a restore is compared with the backup’s version, or with the last start if an older muster unpacked the backup', () => {
  const root = testDirectory()
  const state = join(root, 'k3s')
  const restore = { action: 'reset', epoch: 2, backup: BACKUP } as const
  cpSync(join(FIXTURES, 'data-version/started.json'), join(state, 'started.json'))
  expect(versionOf(state, restore, 1)).toBe('v1.34.1+k3s1')

  cpSync(join(FIXTURES, 'data-version/version.json'), join(root, 'backups/open', BACKUP, 'version.json'))
  expect(versionOf(state, restore, 1)).toBe('v1.33.10+k3s1')
})

it('the restore of a rollout’s snapshot is compared with the version that made that snapshot', () => {
  const state = testDirectory()
  cpSync(join(FIXTURES, 'data-version/snapshot-version.json'), join(state, 'snapshot-version.json'))
  const versionFor = (source: string) => versionOf(state, { action: 'reset', epoch: 2, source }, 1)
  expect(['muster-os-2-0123abcd', 'muster-os-1-0123abcd'].map(versionFor)).toEqual([
    'v1.34.1+k3s1',
    undefined,
  ])
})
