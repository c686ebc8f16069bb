import { expect, it, vi } from 'vitest'
import type { AppChange } from '../../../src/features/apps/cli/compute-change.ts'
import { restartLines } from '../../../src/features/apps/cli/restart-preview.ts'
import { versionContent } from '../../../src/features/apps/restarts/content.ts'
import type { DaemonClient } from '../../../src/host/api/client.ts'

vi.mock('../../../src/features/apps/restarts/content.ts', { spy: true })

const text = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: till}\ndata: {price: "1"}\n'
const objects = [{ group: '', kind: 'ConfigMap', namespace: 'default', name: 'till' }]
const change = { target: { text, objects }, isSameManifest: false } as unknown as AppChange

function siteWithReader(name: string): DaemonClient {
  const reads = [{ id: 'ConfigMap default/till', key: null }]
  const readers = [{ kind: 'Deployment', namespace: 'default', name, reads }]
  return { routes: () => ({ configReaders: async () => ({ readers }) }) } as unknown as DaemonClient
}

it('hashes a manifest’s ConfigMaps once for all sites, and names each site’s own workloads', async () => {
  for (const name of ['web', 'api']) {
    expect(await restartLines(change, [], siteWithReader(name))).toEqual([
      `Deployment default/${name} reads the changed ConfigMap default/till: its pods restart`,
    ])
  }
  expect(versionContent).toHaveBeenCalledOnce()
})
