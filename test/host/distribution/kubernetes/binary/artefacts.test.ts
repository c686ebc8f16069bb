import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import {
  defaultKubernetesSettings,
  type KubernetesSettings,
} from '../../../../../src/core/kubernetes/settings.ts'
import {
  artefactsToRecord,
  keptArtefacts,
} from '../../../../../src/host/distribution/kubernetes/binary/artefacts.ts'
import { hostArchitecture } from '../../../../../src/host/distribution/kubernetes/binary/elf.ts'
import {
  type ArtefactStore,
  ChecksumCache,
} from '../../../../../src/host/distribution/kubernetes/binary/fetch.ts'
import { Preparations } from '../../../../../src/host/distribution/kubernetes/binary/preparation.ts'
import type { LastStart } from '../../../../../src/host/distribution/kubernetes/start/last-start.ts'
import { putFile, testDirectory } from '../../../../directories.ts'
import { eventually } from '../../../../eventually.ts'
import { pathsIn } from '../../k3s/fixtures.ts'

const arch = hostArchitecture() ?? 'amd64'
const sum = (digit: string): string => digit.repeat(64)
const settingsWith = (digit: string): KubernetesSettings => ({
  ...defaultKubernetesSettings(),
  artefacts: [{ arch, url: null, sha256: sum(digit) }],
})
const started = (digit: string, before: LastStart | null): LastStart => ({
  role: 'server',
  name: 'ada',
  revision: 1,
  digest: sum('0'),
  k3s: 'v1.33.10+k3s1',
  target: null,
  ...artefactsToRecord(settingsWith(digit), before),
})

describe('garbage collection of downloads', () => {
  it('keeps the k3s binaries of the configured, the running and the previous version', () => {
    const runs = started('c', started('b', started('a', null)))
    expect(keptArtefacts([settingsWith('c'), settingsWith('d')], runs)).toEqual([
      sum('b'),
      sum('c'),
      sum('d'),
    ])
  })

  it('keeps the previous version’s k3s binary even after the current version has restarted several times', () => {
    const twice = started('b', started('b', started('a', null)))
    expect(keptArtefacts([settingsWith('b')], twice)).toEqual([sum('a'), sum('b')])
  })
})

describe('a preinstalled k3s binary', () => {
  it('is offered to other machines for download if its checksum matches the cluster settings', async () => {
    const root = testDirectory()
    const text = "#!/bin/sh\necho 'k3s version v1.33.10+k3s1 (0123)'\n"
    const local = putFile(join(root, 'named'), text, 0o755)
    const sha256 = createHash('sha256').update(text).digest('hex')
    const offered = vi.fn<ArtefactStore['offer']>().mockResolvedValue()
    const store: ArtefactStore = {
      ensure: async () => '',
      offer: offered,
      find: async () => null,
      keep: async () => [],
    }
    const sources = {
      paths: pathsIn(root),
      configuredBinary: local,
      store,
      checksums: new ChecksumCache(),
      searchPath: '/bin',
    }
    const preparations = new Preparations(
      sources,
      () => undefined,
      (error) => {
        throw error
      },
    )
    const settings = { ...defaultKubernetesSettings(), artefacts: [{ arch, url: null, sha256 }] }
    preparations.reconcile([settings], 0)
    await eventually(() => expect(offered.mock.calls.map(([sum256]) => sum256)).toEqual([sha256]))
    expect(preparations.reconcile([settings], 0)[0]?.installedBinary?.path).toBe(offered.mock.calls[0]?.[1])
    preparations.stop()
  })
})
