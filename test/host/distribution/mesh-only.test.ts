import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { startDistribution } from '../../../src/host/distribution/distribution.ts'
import { distributionPaths } from '../../../src/host/observe/leftover-services.ts'
import { testDirectory } from '../../directories.ts'

it('a kubeconfig request fails with datastore.no-kubernetes if the cluster runs only the mesh', async () => {
  const directory = testDirectory()
  const distribution = startDistribution({
    expectedKind: 'none',
    directory,
    runDirectory: directory,
    onObservedState: () => undefined,
    log: () => undefined,
    count: () => undefined,
  })
  onTestFinished(async () => {
    await distribution.stop()
  })
  await expect(distribution.kubeconfig('lan')).rejects.toMatchObject({
    problem: { code: 'datastore.no-kubernetes', message: expect.stringContaining('only a mesh') },
  })
})

it('a machine that runs only the mesh tells the download cache that no Kubernetes download needs to be kept', async () => {
  const directory = testDirectory()
  const kept: (readonly string[])[] = []
  const report = { onObservedState: () => undefined, log: () => undefined, count: () => undefined }
  const { kubernetes, ...paths } = distributionPaths({
    ...{ stateDirectory: directory, socketPath: join(directory, 'muster.sock'), interfaceName: 'muster0' },
    k3s: {
      bin: null,
      binDirectory: null,
      dataDirectory: join(directory, 'data'),
      externalDb: null,
      hooks: { before: [], after: [] },
    },
  })
  const content = {
    ensure: () => Promise.reject(new Error('nothing is fetched')),
    offer: async () => undefined,
    find: async () => null,
    keep: async (sha256s: Iterable<string>) => {
      kept.push([...sha256s])
      return []
    },
  }
  const start = (expected: 'none' | 'k3s') =>
    startDistribution({
      ...{ ...report, ...paths, expectedKind: expected },
      kubernetes: { ...kubernetes, root: directory, content, drainTimeoutMs: 1, clusterName: 'test' },
    })
  const [meshOnly, waiting] = [start('none'), start('k3s')]
  onTestFinished(async () => {
    await Promise.all([meshOnly.stop(), waiting.stop()])
  })
  // A k3s machine also gets this desired state until it knows its settings.
  waiting.apply({ kind: 'none' })
  expect(kept).toEqual([])
  meshOnly.apply({ kind: 'none' })
  expect(kept).toEqual([[]])
})
