/** Throughput between pods on two machines, compared with the mesh below. */
import { join } from 'node:path'
import { withLibraries, writeImages } from '../kubernetes/images.ts'
import { Pods } from '../kubernetes/pods.ts'
import { installMissing } from '../machines/packages.ts'
import { isReady, nodeOf } from '../machines/view.ts'
import type { Figure } from './figure.ts'
import { between, clientArguments, inTurns, megabits } from './iperf.ts'
import { type BenchKubernetes, kubernetesOf } from './kubernetes.ts'
import { type Bench, startAll, withLab } from './setting.ts'

const IMAGE = 'lab.test/iperf3:1'
const PATIENCE_MS = 1_200_000
/** Well below what two cores handle for both machines. */
const LINE_MEGABITS = 50

export async function pods(bench: Bench): Promise<Figure[]> {
  const kubernetes = kubernetesOf(process.env)
  const { kind, isReal, settings } = kubernetes
  if (!isReal) {
    bench.say('pods: left out, for the fakes run none; K3S_BIN or K0S_BIN names a real program')
    return []
  }
  await installMissing('pods', bench.say)
  if (kind === 'k0s') return carried(bench, kubernetes, 'k0s')
  const figures: Figure[] = []
  for (const flannel of ['vxlan', 'host-gw']) {
    const own = { ...kubernetes, settings: { ...settings, flannel } }
    figures.push(...(await carried(bench, own, `k3s with ${flannel}`)))
  }
  return figures
}

function carried(bench: Bench, kubernetes: BenchKubernetes, name: string): Promise<Figure[]> {
  const { kind, settings, program, admin } = kubernetes
  return withLab(
    bench,
    2,
    kind,
    async (setting) => {
      const { lab, watch } = setting
      const [from, to] = lab.hosts
      if (from === undefined || to === undefined) throw new Error('two hosts are needed')
      const archive = join(lab.directory, 'iperf3.tar')
      const files = await withLibraries('/usr/bin/iperf3')
      await writeImages(archive, [{ names: [IMAGE], files, command: ['/usr/bin/iperf3'] }])
      await kubernetes.prepare(lab, archive)
      await startAll(setting)
      const view = await watch
        .until('both ready', (seen) => isReady(seen, 2), PATIENCE_MS)
        .then(() => watch.view)
      const server = lab.hosts.find(({ index }) => view.get(index)?.self.role === 'server')
      const status = view.get(from.index)
      const id = view.get(to.index)?.self.id
      const address = status === undefined || id === undefined ? null : nodeOf(status, id)?.address
      if (server === undefined || typeof address !== 'string')
        throw new Error('there is no mesh, or no server')
      watch.stop()

      const all = new Pods({ server, admin, kubectl: [program, 'kubectl'], timeoutMs: PATIENCE_MS })
      // Without a request, pods starve on a busy CPU. This measures the network.
      const resources = { requests: { cpu: '1' } }
      for (const { name } of [from, to])
        await all.run(name, 'iperf3', name, { image: IMAGE, command: ['iperf3', '--server'], resources })
      const running = (name: string) => all.looks(`${name} runs`, () => all.addressOf(name))
      await running(from.name)
      const far = await running(to.name)
      const compare = async (on: string): Promise<Figure[]> => {
        const { one, other, ratios } = await inTurns(
          Math.max(3, bench.runs),
          async (seconds) => megabits(await all.exec(from.name, ...clientArguments(far, seconds))),
          between(from, to, address),
          bench.say,
        )
        const what = `throughput between pods of the real ${name} ${on}`
        return [
          {
            name: `${what}, over the mesh's`,
            unit: '×',
            samples: ratios,
            target: { bound: 'at-least', value: 0.9 },
          },
          { name: what, unit: 'Mbit/s', samples: one, target: null },
          { name: `mesh throughput ${on}`, unit: 'Mbit/s', samples: other, target: null },
        ]
      }
      // First the shared CPU is the limit, then the line.
      const shared = await compare('on the cores that both machines share')
      await lab.slow([from, to], LINE_MEGABITS)
      return [...shared, ...(await compare(`on a line of ${LINE_MEGABITS} Mbit/s`))]
    },
    { settings },
  )
}
