/** Time from the first daemon's start until all have a mesh and a healthy datastore, alternating with the previous release. */
import { isDistributed, isMeshed } from '../machines/view.ts'
import { type Figure, inSeconds } from './figure.ts'
import { type Bench, SHORT_SETTLE, startAll, withLab, withPreviousRelease } from './setting.ts'

const TIMEOUT_MS = 120_000

type Seconds = Readonly<Record<'mesh' | 'etcd', number>>

export const formation = (bench: Bench): Promise<Figure[]> =>
  withPreviousRelease(async (program) => {
    const before: Seconds[] = []
    const now: Seconds[] = []
    for (let run = 1; run <= bench.runs; run++) {
      bench.say(`formation of 3 hosts with etcd, run ${run} of ${bench.runs}`)
      before.push(await formCluster({ program }))
      now.push(await formCluster(bench))
    }
    const compare = (name: string, key: keyof Seconds, below: number): Figure[] => {
      const samples = (runs: readonly Seconds[]): number[] => runs.map((seconds) => seconds[key])
      return [inSeconds(`${name}, previous release`, samples(before)), inSeconds(name, samples(now), below)]
    }
    return [
      ...compare('3 hosts: start to mesh', 'mesh', 5),
      ...compare('3 hosts: start to healthy etcd', 'etcd', 15),
    ]
  })

const formCluster = (bench: Pick<Bench, 'program'>): Promise<Seconds> =>
  withLab(
    bench,
    3,
    'etcd',
    async (setting) => {
      const { watch } = setting
      await startAll(setting)
      const meshMs = await watch.until('mesh', (view) => isMeshed(view, 3), TIMEOUT_MS)
      const etcdMs = await watch.until('etcd', (view) => isDistributed(view, 3), TIMEOUT_MS)
      return { mesh: meshMs / 1_000, etcd: etcdMs / 1_000 }
    },
    { more: SHORT_SETTLE },
  )
