/** Tests backups of a cluster whose servers have the flags that cannot change in a drop-in of k3s. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import type { ClusterSettings } from '../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../src/core/kubernetes/settings.ts'
import { withFlagsOfDropIns } from '../../../src/features/backups/drop-in-flags.ts'
import {
  extractFixedFlags,
  type SavedSettings,
  settingsToSave,
} from '../../../src/features/backups/saved-settings.ts'
import { buildTakeover } from '../../../src/features/backups/takeover.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const root = useEmptyDirectory()

vi.mock(import('../../../src/host/distribution/k3s/paths.ts'), async (original) => {
  const paths = await original()
  return Object.defineProperty({ ...paths }, 'K3S_CONFIG_PATH', {
    get: () => join(root, paths.K3S_CONFIG_PATH),
  })
})

const DROP_IN = join(root, 'etc/rancher/k3s/config.yaml.d/site.yaml')
const SNAPSHOT = join(root, 'snapshot')

function saveWithDropIn(): Promise<SavedSettings> {
  putFile(DROP_IN, 'cluster-cidr: 10.52.0.0/16\nservice-cidr: [10.53.0.0/16]\nsecrets-encryption: yes\n')
  const settings = { distribution: 'k3s', k3s: defaultKubernetesSettings() } as ClusterSettings
  return settingsToSave({ settings, configured: settings, archives: [] }, async () => null)
}

function restore(saved: SavedSettings, args: string[]): readonly string[] {
  const plain = defaultKubernetesSettings()
  const settings = { ...plain, server: { ...plain.server, args } }
  return buildTakeover(saved, { kind: 'k3s', isSameCluster: false, settings }, 'last').remarks
}

async function restoreOldBackup(saved: SavedSettings, ...args: string[]): Promise<readonly string[]> {
  const plain = defaultKubernetesSettings()
  const settings = { ...plain, server: { ...plain.server, args } }
  return restore(await withFlagsOfDropIns(saved, settings, SNAPSHOT), args)
}

it('a backup records the ranges and the encryption of a drop-in, and a new cluster needs them', async () => {
  const saved = await saveWithDropIn()
  const args = ['--cluster-cidr=10.52.0.0/16', '--service-cidr=10.53.0.0/16', '--secrets-encryption=true']
  rmSync(DROP_IN)

  expect(() => restore(saved, [])).toThrow(`is from a cluster with ${args.join(' ')}`)
  expect(restore(saved, args)).toEqual([])
})

it('a cluster with the same drop-in accepts that backup', async () => {
  expect(restore(await saveWithDropIn(), [])).toEqual([])
})

it('a backup of 0.9.0, which recorded the defaults, fits a new cluster with the values that its servers really had', async () => {
  const saved = { ...(await saveWithDropIn()), fixed: extractFixedFlags([]) }
  rmSync(DROP_IN)
  putFile(
    SNAPSHOT,
    '\0k3s.io/node-args\x12["server","--cluster-cidr","10.52.0.0/16","--secrets-encryption","true"]\0',
  )

  expect(await restoreOldBackup(saved, '--cluster-cidr=10.52.0.0/16', '--secrets-encryption')).toEqual([])
  await expect(restoreOldBackup(saved, '--cluster-cidr=10.62.0.0/16')).rejects.toThrow(
    'cannot change these flags',
  )
})

it('a backup of 0.9.0 whose drop-in listed several ranges fits only a cluster with all of them', async () => {
  const saved = { ...(await saveWithDropIn()), fixed: extractFixedFlags([]) }
  rmSync(DROP_IN)
  putFile(SNAPSHOT, '\0["server","--cluster-cidr","10.52.0.0/16","--cluster-cidr","fd52::/56","--debug"]\0')

  expect(await restoreOldBackup(saved, '--cluster-cidr=10.52.0.0/16,fd52::/56')).toEqual([])
  await expect(restoreOldBackup(saved, '--cluster-cidr=10.52.0.0/16')).rejects.toThrow('cannot change')
})
