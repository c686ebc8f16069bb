/** Time from the first daemon's start until all have a mesh, and until the datastore is healthy. */
import { isDistributed, isMeshed } from '../machines/view.ts'
import type { Figure } from './figure.ts'
import { type Bench, startAll, withLab } from './setting.ts'

const TIMEOUT_MS = 120_000

export async function formation(bench: Bench): Promise<Figure[]> {
  const mesh: number[] = []
  const datastore: number[] = []
  for (let run = 1; run <= bench.runs; run++) {
    bench.say(`formation of 3 hosts with etcd, run ${run} of ${bench.runs}`)
    await withLab(bench, 3, 'etcd', async (setting) => {
      const { watch } = setting
      await startAll(setting)
      mesh.push((await watch.until('mesh', (view) => isMeshed(view, 3), TIMEOUT_MS)) / 1_000)
      datastore.push((await watch.until('etcd', (view) => isDistributed(view, 3), TIMEOUT_MS)) / 1_000)
    })
  }
  return [
    { name: '3 hosts: start to mesh', unit: 's', samples: mesh, target: { bound: 'below', value: 5 } },
    {
      name: '3 hosts: start to healthy etcd',
      unit: 's',
      samples: datastore,
      target: { bound: 'below', value: 15 },
    },
  ]
}
