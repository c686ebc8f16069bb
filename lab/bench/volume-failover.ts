/** Measures what the failover of the example till's volume costs, and how it performs, at two sizes. */
import { setTimeout as sleep } from 'node:timers/promises'
import { FAILOVER_ANNOTATION } from '../../src/features/volumes/core/policy.ts'
import { cutPower, drain, type Failover } from '../till/faults.ts'
import { type Till, withTill } from '../till/till.ts'
import type { RealParts } from './apps/shop.ts'
import { type Figure, figureOf, inSeconds } from './figure.ts'
import { cpuSeconds, daemonProcesses, k3sProcess } from './process-cost.ts'
import type { Bench } from './setting.ts'

const SIZES_MB = { '10 MB': 10, '1 GB': 1_000 }
/** Lets the copies of earlier writes end. */
const SETTLE_MS = 25_000

/** The sums of all machines. The CPU use is in per cent of one core. */
type Cost = Readonly<Record<'muster' | 'k3s' | 'wireguard' | 'kilobytesPerS', number>>
type Costs = Readonly<Record<'idle' | 'busy', Cost>> & { readonly longestRequestS: number }

export const volumeFailover = (bench: Bench, parts: RealParts): Promise<Figure[]> =>
  withTill(bench, parts, async (till) => {
    const figures: Figure[] = []
    for (const [size, megabytes] of Object.entries(SIZES_MB)) {
      await till.growTo(megabytes)
      figures.push(...(await measureCosts(till, bench, size)), ...(await measureFaults(till, bench, size)))
    }
    return figures
  })

/** The cost of the claim is the difference between the cluster with and without the annotation. */
async function measureCosts(till: Till, { idleSeconds }: Bench, size: string): Promise<Figure[]> {
  const annotate = (value: boolean): Promise<string> =>
    till.shop.kubectl(['annotate', '--overwrite', 'pvc', 'till', `${FAILOVER_ANNOTATION}=${value}`])

  await annotate(false)
  await till.eventually('the claim has no standby', async () => (await till.volume()).failover === undefined)
  // A scheduled backup would otherwise fall into a measurement.
  await till.muster('volume', 'save', 'till')
  const without = await costsOf(till, idleSeconds)

  const annotatedAt = Date.now()
  await annotate(true)
  await till.untilProtected()
  const firstCopyS = (Date.now() - annotatedAt) / 1_000
  const costs = await costsOf(till, idleSeconds)
  till.say(`${size}: ${JSON.stringify({ without, costs }).replaceAll(/(\.\d\d)\d+/g, '$1')}`)

  const figuresOf = (load: 'idle' | 'busy'): Figure[] => {
    const added = (key: keyof Cost): number[] => [costs[load][key] - without[load][key]]
    return [
      figureOf(
        `${size}, ${load}: added CPU of muster`,
        '% of a core',
        added('muster'),
        load === 'idle' ? 1 : undefined,
      ),
      figureOf(`${size}, ${load}: added CPU of k3s`, '% of a core', added('k3s')),
      figureOf(`${size}, ${load}: added CPU of wireguard`, '% of a core', added('wireguard')),
      figureOf(`${size}, ${load}: added traffic`, 'kB/s', added('kilobytesPerS')),
    ]
  }

  return [
    inSeconds(`${size}: annotation to protection`, [firstCopyS]),
    ...figuresOf('idle'),
    ...figuresOf('busy'),
    inSeconds(`${size}: longest request without the annotation`, [without.longestRequestS]),
    inSeconds(`${size}: longest request, with pauses`, [costs.longestRequestS]),
  ]
}

const costsOf = (till: Till, seconds: number): Promise<Costs> =>
  till.shop.withoutPolling(async () => {
    await sleep(SETTLE_MS)
    const idle = await costOf(till, seconds)

    using customer = await till.customer()
    await sleep(SETTLE_MS / 2)
    const busy = await costOf(till, seconds)
    const longestRequestS = Math.max(...customer.sales.map(({ at, endedAt }) => endedAt - at)) / 1_000
    return { idle, busy, longestRequestS }
  })

async function costOf({ shop }: Till, seconds: number): Promise<Cost> {
  const machines = await Array.fromAsync(shop.machines, async (host) => ({
    host,
    k3s: await k3sProcess(host),
    wireguard: await host.processes('wireguard-go'),
  }))

  const sum = (read: (machine: (typeof machines)[number]) => number): number =>
    machines.reduce((total, machine) => total + read(machine), 0)
  const readTotals = (): Cost => ({
    muster:
      100 *
      sum(({ host, k3s, wireguard }) =>
        cpuSeconds(daemonProcesses(host, [k3s, ...wireguard]), 'with children'),
      ),
    k3s: 100 * sum(({ k3s }) => cpuSeconds([k3s], 'alone')),
    wireguard: 100 * sum(({ wireguard }) => cpuSeconds(wireguard, 'alone')),
    kilobytesPerS: sum(({ host }) => host.bytes()?.sent ?? Number.NaN) / 1_000,
  })

  const before = readTotals()
  await sleep(1_000 * seconds)
  const after = readTotals()
  const rate = (key: keyof Cost): number => (after[key] - before[key]) / seconds
  return {
    muster: rate('muster'),
    k3s: rate('k3s'),
    wireguard: rate('wireguard'),
    kilobytesPerS: rate('kilobytesPerS'),
  }
}

async function measureFaults(till: Till, { runs }: Bench, size: string): Promise<Figure[]> {
  const failovers: Failover[] = []
  for (let run = 0; run < runs; run++) failovers.push(await cutPower(till))
  const drained = await drain(till)
  if (drained.lost.length > 0 || failovers.some(({ vanished }) => vanished.length > 0)) {
    throw new Error('acknowledged rows are in no copy of the volume')
  }

  return [
    inSeconds(
      `${size}, power cut: downtime`,
      failovers.map(({ downtimeS }) => downtimeS),
      60,
    ),
    figureOf(
      `${size}, power cut: lost rows`,
      'rows',
      failovers.map(({ lost }) => lost.length),
    ),
    inSeconds(
      `${size}, power cut: lost writes`,
      failovers.map(({ lostS }) => lostS),
      30,
    ),
    inSeconds(
      `${size}, power cut: time until a new standby`,
      failovers.map(({ newStandbyS }) => newStandbyS),
    ),
    inSeconds(`${size}, drain: downtime`, [drained.longestGapS]),
  ]
}
