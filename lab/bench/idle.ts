/** Measures idle servers with the real k3s: first with the previous release, then with this one and more apps. */
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { EXAMPLE_APP } from '../k3s/with-add-ons.ts'
import { ADMINS, callAs } from '../kubernetes/administrator.ts'
import type { LabHost } from '../machines/host.ts'
import { installRelease } from '../machines/released.ts'
import { eventually, onePod, type RealParts, type Shop, withShop } from './apps/shop.ts'
import { type Figure, figureOf } from './figure.ts'
import { cpuSeconds, daemonProcesses, k3sProcess, residentMiB } from './process-cost.ts'
import { type Bench, withPreviousRelease } from './setting.ts'

/** Lets the daemon and k3s finish the work that the last change has caused. */
const SETTLE_MS = 15_000

/** The CPU use in per cent of one core, and the daemon's resident memory in MiB. */
type Cost = Readonly<Record<'muster' | 'k3s' | 'wireguard' | 'memory', number>>

export const idle = (bench: Bench, parts: RealParts): Promise<Figure[]> =>
  withPreviousRelease((program) =>
    withShop({ program }, parts, async (shop) => {
      await shop.apply('shop', EXAMPLE_APP)
      await shop.apply('single', onePod('single'))
      await shop.untilWell()
      // In its first minutes, a daemon spends a fifth of its CPU time on compiling and on shrinking its heap.
      // Both releases are therefore measured equally long after a restart.
      const warmUpMs = SETTLE_MS + 2_000 * bench.idleSeconds
      await shop.restartDaemons(null)
      const before = await measure(shop, bench, 'previous release', warmUpMs)
      await shop.restartDaemons(installRelease(shop.lab, bench))
      const now = await measure(shop, bench, 'this release', warmUpMs)
      await addApps(shop, 2, 10)
      const ten = await measure(shop, bench, '10 apps')
      await addApps(shop, 10, 100)
      const hundred = await measure(shop, bench, '100 apps')
      const growth = hundred.map(({ muster }, i) => muster / (ten[i]?.muster ?? Number.NaN))
      return [
        ...figuresOf('idle, previous release', before),
        ...figuresOf('idle', now, { ratio: 0.1, memory: 120 }),
        figureOf('idle: CPU over the previous release', '×', [relativeCost('muster', now, before)], 1.1),
        figureOf('idle: memory over the previous release', '×', [relativeCost('memory', now, before)], 1.1),
        figureOf('idle: CPU with 100 apps over 10 apps', '×', growth, 2),
      ]
    }),
  )

/** Compares the sums of all servers, because a restart can move the leader's work to another server. */
function relativeCost(key: keyof Cost, now: readonly Cost[], before: readonly Cost[]): number {
  const total = (costs: readonly Cost[]): number => costs.reduce((sum, cost) => sum + cost[key], 0)
  return total(now) / total(before)
}

function figuresOf(
  name: string,
  costs: readonly Cost[],
  below?: Record<'ratio' | 'memory', number>,
): Figure[] {
  const all = (key: keyof Cost): number[] => costs.map((cost) => cost[key])
  const ratios = costs.map(({ muster, k3s }) => muster / k3s)
  return [
    ...(['muster', 'k3s', 'wireguard'] as const).map((key) =>
      figureOf(`${name}: CPU of ${key}`, '% of a core', all(key)),
    ),
    figureOf(`${name}: CPU over k3s`, '×', ratios, below?.ratio),
    figureOf(`${name}: memory`, 'MiB', all('memory'), below?.memory),
  ]
}

const measure = (
  shop: Shop,
  { idleSeconds, say }: Bench,
  name: string,
  settleMs = SETTLE_MS,
): Promise<Cost[]> =>
  shop.withoutPolling(async () => {
    await sleep(settleMs)
    const costs = await Promise.all(shop.machines.map((host) => costOf(host, idleSeconds)))
    say(`idle, ${name}: ${JSON.stringify(costs).replaceAll(/(\.\d\d)\d+/g, '$1')}`)
    return costs
  })

async function costOf(host: LabHost, seconds: number): Promise<Cost> {
  const [k3s, wireguard] = [await k3sProcess(host), await host.processes('wireguard-go')]
  const read = (): number[] => [
    cpuSeconds(daemonProcesses(host, [k3s, ...wireguard]), 'with children'),
    cpuSeconds([k3s], 'alone'),
    cpuSeconds(wireguard, 'alone'),
  ]
  const before = read()
  await sleep(seconds * 1_000)
  const after = read()
  const percent = (i: number): number => (100 * ((after[i] ?? 0) - (before[i] ?? 0))) / seconds
  return { muster: percent(0), k3s: percent(1), wireguard: percent(2), memory: residentMiB(host) }
}

const PODS = '/api/v1/namespaces/default/pods'
const Pods = z.object({ items: z.array(z.object({ metadata: z.object({ name: z.string() }) })) })
const READY = { status: { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] } }

/** Adds apps with three pods each. The pods are ready in the API but never run, because they would overload the lab. */
async function addApps(shop: Shop, from: number, to: number): Promise<void> {
  const apps = Array.from({ length: to - from }, (_, i) =>
    onePod(`app${from + i}`)
      .replace('replicas: 1', 'replicas: 3')
      .replace(/( +)containers:/, '$1schedulerName: none\n$&'),
  )
  const podsIn = async (phase: string): Promise<string[]> => {
    const selector = `spec.schedulerName=none,status.phase=${phase}`
    const { items } = await shop.read(`${PODS}?fieldSelector=${selector}`, Pods)
    return items.map(({ metadata }) => metadata.name)
  }
  const wanted = (await podsIn('Running')).length + 3 * apps.length
  await shop.kubectl(['create', '--validate=false', '-f', '-'], apps.join('---\n'), 600_000)
  const host = shop.serverCalled(shop.status().self.name)
  await eventually('the new pods are ready', async () => {
    const names = await podsIn('Pending')
    // curl expands the braces into one request for each pod.
    if (names.length > 0) await callAs(host, ADMINS.k3s, 'PATCH', `${PODS}/{${names.join()}}/status`, READY)
    return names.length === 0 && (await podsIn('Running')).length >= wanted
  })
  await shop.untilWell()
}
