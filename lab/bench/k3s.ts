/** Compares the time that muster needs to form a Kubernetes cluster with a manual setup. */
import { isDistributed, isReady, type LabView } from '../machines/view.ts'
import { startByHand } from './by-hand.ts'
import type { Figure } from './figure.ts'
import { type BenchKubernetes, kubernetesOf } from './kubernetes.ts'
import { type Bench, SHORT_SETTLE, startAll, withLab } from './setting.ts'

/** The timeout allows for the real k3s or k0s on a busy host. */
const TIMEOUT_MS = 1_200_000
const SERVERS = 3

const isFormed = (view: LabView): boolean => isReady(view, SERVERS) && isDistributed(view, SERVERS)

/** From three running machines to three ready servers: with muster, and by hand without any pause. */
export async function k3sFormation(bench: Bench): Promise<Figure[]> {
  const kubernetes = kubernetesOf(process.env)
  const { kind, isReal } = kubernetes
  const what = `3 servers of ${isReal ? 'the real ' : ''}${kind}`
  const muster: number[] = []
  const hand: number[] = []
  for (let run = 1; run <= bench.runs; run++) {
    bench.say(`${what}, by muster and by hand, run ${run} of ${bench.runs}`)
    const turns = [
      async () => muster.push(await byMuster(bench, kubernetes)),
      async () => hand.push(await byHand(bench, kubernetes)),
    ]
    for (const turn of run % 2 === 1 ? turns : turns.toReversed()) await turn()
    bench.say(`${muster.at(-1)?.toFixed(1)} s by muster, ${hand.at(-1)?.toFixed(1)} s by hand`)
  }
  return [
    {
      name: `${what}: start to ready, over by hand`,
      unit: '×',
      samples: muster.map((seconds, i) => seconds / (hand[i] ?? Number.NaN)),
      // Both runs include the real program's start-up time, which reduces muster's relative overhead.
      target: { bound: 'below', value: isReal ? 1.1 : 1.2 },
    },
    { name: `${what} by muster`, unit: 's', samples: muster, target: null },
    { name: `${what} by hand`, unit: 's', samples: hand, target: null },
  ]
}

function byMuster(bench: Bench, { kind, settings, prepare }: BenchKubernetes): Promise<number> {
  return withLab(
    bench,
    SERVERS,
    kind,
    async (setting) => {
      await prepare(setting.lab)
      await startAll(setting)
      return (await setting.watch.until('three ready servers', isFormed, TIMEOUT_MS)) / 1_000
    },
    { settings, more: SHORT_SETTLE },
  )
}

function byHand(bench: Bench, kubernetes: BenchKubernetes): Promise<number> {
  return withLab(bench, SERVERS, kubernetes.kind, async ({ lab }) => {
    await kubernetes.prepare(lab)
    const start = performance.now()
    await startByHand(kubernetes, lab.hosts, TIMEOUT_MS)
    return (performance.now() - start) / 1_000
  })
}
