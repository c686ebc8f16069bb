/** Tests how k0s recovers from an interrupted join and from quorum loss. */
import { createServer } from 'node:http'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import type { KubernetesSpec } from '../../../../src/core/plan/specs.ts'
import { readData } from '../../../../src/host/distribution/k0s/data.ts'
import { forceNewK0sCluster } from '../../../../src/host/distribution/k0s/force-new-cluster.ts'
import { k0sDistro } from '../../../../src/host/distribution/k0s/k0s.ts'
import { k0sPaths } from '../../../../src/host/distribution/k0s/paths.ts'
import { KubernetesBackend } from '../../../../src/host/distribution/kubernetes/kubernetes.ts'
import { SEARCH_PATH } from '../../../../src/host/distribution/kubernetes/paths.ts'
import { writeMarker } from '../../../../src/host/distribution/marker.ts'
import { DATASTORE_REQUEST_TIMEOUT_MS } from '../../../../src/host/distribution/timing.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { manualTimeouts } from '../../downloads/clocks.ts'
import { putScript, reconcilerFor } from '../faults.ts'
import { directoriesIn, k3sOrder } from '../k3s/fixtures.ts'

const root = useEmptyDirectory()
const paths = k0sPaths(directoriesIn(root))

it.each([
  [true, 'join', ['snap/db']],
  [false, 'join', ['snap/db', 'wal/0.wal']],
  [false, 'join', []],
  [false, 'run', ['snap/db']],
] as const)(
  'etcd’s data counts as unfinished (%s) for the action %s with the files %j',
  (isUnfinished, action, files) => {
    for (const file of files) putFile(join(paths.etcd, 'member', file), 'data')
    const order: KubernetesSpec<'k0s'> = { ...k3sOrder({ action }), kind: 'k0s' }
    const options = {
      root,
      binary: null,
      hooks: { before: [], after: [] },
      content: null,
      serviceManager: 'own' as const,
      drainTimeoutMs: 0,
      clusterName: 'shop',
      log: () => undefined,
      count: () => undefined,
    }
    const distro = k0sDistro({ ...directoriesIn(root), content: null })

    expect(new KubernetesBackend(options, distro, reconcilerFor(order)).isUnfinished(order)).toBe(
      isUnfinished,
    )
  },
)

it('a recovery from quorum loss repeats a health check of etcd that hangs or fails', async () => {
  const order: KubernetesSpec<'k0s'> = { ...k3sOrder({ action: 'reset', epoch: 2 }), kind: 'k0s' }
  putFile(join(paths.etcd, 'member/snap/db'), 'data')
  putFile(join(paths.state, 'etcd.log'), '')
  putScript(join(paths.data, 'bin/etcd'), 'exec sleep 600')
  await writeMarker(paths.marker, { genesis: order.genesis, epoch: 1 })

  const expire = manualTimeouts(DATASTORE_REQUEST_TIMEOUT_MS)
  let checks = 0
  const server = createServer((_, response) => {
    checks += 1
    if (checks === 1) expire()
    else response.writeHead(checks === 2 ? 503 : 200).end()
  })
  onTestFinished(() => server.close().closeAllConnections())
  const port = await listenOnLoopback(server)
  const realFetch = fetch
  using _redirect = vi
    .spyOn(globalThis, 'fetch')
    .mockImplementation((_, options) => realFetch(`http://127.0.0.1:${port}`, options))

  await forceNewK0sCluster(
    order,
    paths,
    { PATH: SEARCH_PATH },
    { ...reconcilerFor(order), install: async () => 'k0s' },
  )

  expect([checks, readData(paths).marker?.epoch]).toEqual([3, 2])
})
