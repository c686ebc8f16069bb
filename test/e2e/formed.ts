/** An etcd cluster that a file's tests share, with the invariants that must survive any failure. */
import { afterAll, beforeAll, expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import type { Lab } from '../../lab/machines/lab.ts'
import type { LabView } from '../../lab/machines/view.ts'
import { type Cluster, createCluster, genesisOf, logged, startAll, untilReady } from './cluster.ts'

interface Formed {
  readonly lab: Lab
  readonly hosts: readonly LabHost[]
  /** The view at the time when all machines were first ready. */
  readonly formed: LabView
  /** Asserts that the nodes and their addresses are unchanged. */
  expectSame(view: LabView): void
}

/** Returns a getter for the cluster, which is available once the tests start. */
export function formedCluster(): () => Formed {
  let cluster: Cluster
  let formed: LabView

  beforeAll(async () => {
    cluster = await createCluster({ name: 'formed', hosts: 3, distribution: 'etcd' })
    await startAll(cluster.lab.hosts)
    formed = await untilReady(cluster.lab.hosts)
  })
  afterAll(() => cluster?.lab.destroy())

  return () => {
    const { lab } = cluster
    const { hosts } = lab
    return {
      lab,
      hosts,
      formed,
      expectSame: (view) => {
        expect(genesisOf(view)).toBe(genesisOf(formed))
        const selves = (of: LabView) =>
          [...of.values()].map(({ self: { id, address, role, name } }) => ({ id, address, role, name }))
        expect(selves(view)).toEqual(selves(formed))
        for (const host of hosts) {
          expect(logged(host, 'cluster.founded').length + logged(host, 'cluster.joined').length).toBe(1)
        }
      },
    }
  }
}
