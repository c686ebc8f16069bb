/**
 * Kubernetes with muster: compared with a setup by hand, when a server dies, and when machines download it.
 */
import { appendFile } from 'node:fs/promises'
import { join } from 'node:path'
import { installK3s } from '../k3s/install.ts'
import type { Lab } from '../machines/lab.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import { OriginServer } from '../machines/origin.ts'
import { isDistributed, isReady, type LabView } from '../machines/view.ts'
import { startByHand } from './by-hand.ts'
import type { Figure } from './figure.ts'
import { type BenchKubernetes, kubernetesOf, VERSION } from './kubernetes.ts'
import { type Bench, startAll, withLab } from './setting.ts'

/** For the real programs on a busy machine. */
const PATIENCE_MS = 1_200_000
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
      // The real programs' own work is the same in both, so muster's share weighs less.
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
      return (await setting.watch.until('three ready servers', isFormed, PATIENCE_MS)) / 1_000
    },
    { settings },
  )
}

function byHand(bench: Bench, kubernetes: BenchKubernetes): Promise<number> {
  return withLab(bench, SERVERS, kubernetes.kind, async ({ lab }) => {
    await kubernetes.prepare(lab)
    const start = performance.now()
    await startByHand(kubernetes, lab.hosts, PATIENCE_MS)
    return (performance.now() - start) / 1_000
  })
}

const GRACE_SECONDS = 10

/** From the end of the grace period to three healthy servers. The dead machine, wiped, is the next spare. */
export async function k3sReplacement(bench: Bench): Promise<Figure[]> {
  const { kind, settings, prepare } = kubernetesOf({})
  const samples: number[] = []
  const more = { promote: 'any', replace_after: `${GRACE_SECONDS}s` }
  await withLab(
    bench,
    SERVERS + 1,
    kind,
    async (setting) => {
      const { lab, watch } = setting
      await prepare(lab)
      await startAll(setting)
      const isWhole = (view: LabView): boolean =>
        isReady(view, lab.hosts.length) && isDistributed(view, lab.hosts.length)
      await watch.until('everyone ready', isWhole, PATIENCE_MS)
      for (let run = 1; run <= bench.runs; run++) {
        bench.say(`a server dies for good, run ${run} of ${bench.runs}`)
        const dead = lab.hosts.find((host) => watch.view.get(host.index)?.self.role === 'server')
        if (dead === undefined) throw new Error('there is no server')
        const start = performance.now()
        await lab.powerOff(dead)
        const isReplaced = (view: LabView): boolean => {
          const rest = new Map([...view].filter(([index]) => index !== dead.index))
          return isFormed(rest) && [...rest.values()].every(({ self }) => self.role === 'server')
        }
        await watch.until('three healthy servers again', isReplaced, PATIENCE_MS)
        samples.push((performance.now() - start) / 1_000 - GRACE_SECONDS)
        if (run === bench.runs) return
        lab.wipe(dead)
        await lab.powerOn(dead)
        await dead.startDaemon()
        await watch.until('the wiped one is an agent', isWhole, PATIENCE_MS)
      }
    },
    { settings, more },
  )
  return [
    {
      name: 'k3s server dead for good: end of grace to 3 healthy',
      unit: 's',
      samples,
      target: { bound: 'below', value: 60 },
    },
  ]
}

const TEN = 10
/** About the size of a release of k3s. */
const BINARY_MIB = 64

/** Bytes sent by the origin until ten machines without k3s run it. */
export async function k3sEgress(bench: Bench): Promise<Figure[]> {
  const samples: number[] = []
  for (let run = 1; run <= bench.runs; run++) {
    bench.say(`ten machines fetch ${BINARY_MIB} MiB, run ${run} of ${bench.runs}`)
    samples.push(
      await withLab(bench, TEN, 'k3s', async (setting) => {
        const { lab, watch } = setting
        const hosts = [...lab.hosts]
        const origin = await OriginServer.start(lab)
        const { path, size } = await largeProgram(lab)
        const file = await origin.publish(path, 'k3s')
        const download = { [process.arch === 'x64' ? 'amd64' : process.arch]: file }
        setting.configure({ settings: { version: VERSION, download } })
        await startAll(setting, hosts)
        await watch.until('ten run it', (view) => isReady(view, TEN) && isDistributed(view, TEN), PATIENCE_MS)
        return origin.sent() / size
      }),
    )
  }
  return [
    {
      name: '10 machines fetch k3s: bytes of the origin over one binary',
      unit: '×',
      samples,
      target: { bound: 'below', value: 1.2 },
    },
  ]
}

/** A script that starts the fake, padded to the size of k3s. The shell reads no further than `exec`. */
async function largeProgram(lab: Lab): Promise<{ path: string; size: number }> {
  await installK3s(join(lab.directory, 'shared/k3s'), { version: VERSION })
  const path = join(lab.directory, 'large')
  const start = `#!/bin/sh\nexec ${SHARED_PATH}/k3s "$@"\n`
  const size = BINARY_MIB * 1024 * 1024
  await appendFile(path, start, { mode: 0o755 })
  const block = new Uint8Array(1024 * 1024)
  for (let written = start.length; written < size; written += block.length) {
    for (let at = 0; at < block.length; at += 65_536) crypto.getRandomValues(block.subarray(at, at + 65_536))
    await appendFile(path, block.subarray(0, Math.min(block.length, size - written)))
  }
  return { path, size }
}
