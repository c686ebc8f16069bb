/** Cost of an idle cluster of ten: network, CPU and memory. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { InterfaceBytes, LabHost } from '../machines/host.ts'
import { DISK_PATH } from '../machines/lab-machine.ts'
import { leaderHost } from '../machines/view.ts'
import type { Figure } from './figure.ts'
import { cpuSeconds, type Memory, memory } from './process-cost.ts'
import { type Bench, startAll, untilReady, withLab } from './setting.ts'

const HOSTS = 10
/** Long enough for the initial discovery to end, and for V8 to shrink the heap of an idle process. */
const SETTLE_MS = 180_000
/** Over a single minute, the CPU use of identical daemons differs by a factor of two. */
const MEASURE_MS = 600_000
/** Like the packages' service in /var/cache; empty at first. */
const COMPILED = `${DISK_PATH}/compiled`

/** kB (1,000 bytes) per second, and per cent of one core. */
interface Cost extends Memory {
  readonly sent: number
  readonly received: number
  readonly cpu: number
}

interface OwnCost extends Cost {
  readonly isLeader: boolean
  /** User-space WireGuard, per cent of one core; null where there is none. */
  readonly wireguardCpu: number | null
}

export function idle(bench: Bench): Promise<Figure[]> {
  return withLab(bench, HOSTS, 'none', async (setting) => {
    const { lab, watch } = setting
    await startAll(setting, lab.hosts, { env: { NODE_COMPILE_CACHE: COMPILED } })
    await untilReady(setting)
    const leader = leaderHost(watch.view)
    // Polling would dominate the result.
    watch.stop()
    bench.say(`10 idle hosts: settling ${SETTLE_MS / 1_000} s, measuring ${MEASURE_MS / 1_000} s`)
    await sleep(SETTLE_MS)
    const ends = await Promise.all(lab.hosts.map((host) => ownCost(host, leader)))
    await sleep(MEASURE_MS)
    return ownFigures(await Promise.all(ends.map((end) => end())))
  })
}

/** @returns a function that ends the measurement */
async function costOf(host: LabHost, pid: number): Promise<() => Promise<Cost>> {
  const [from, bytes, cpu] = [performance.now(), bytesOf(host), cpuSeconds(pid)]
  return async () => {
    const seconds = (performance.now() - from) / 1_000
    const after = bytesOf(host)
    return {
      sent: (after.sent - bytes.sent) / 1_000 / seconds,
      received: (after.received - bytes.received) / 1_000 / seconds,
      cpu: ((cpuSeconds(pid) - cpu) / seconds) * 100,
      ...memory(pid),
    }
  }
}

async function ownCost(host: LabHost, leader: number | null): Promise<() => Promise<OwnCost>> {
  if (host.daemonPid === null) throw new Error(`${host.name} has no daemon`)
  const [wireguard] = await host.processes('wireguard-go')
  const end = await costOf(host, host.daemonPid)
  const endBeside = wireguard === undefined ? null : await costOf(host, wireguard)
  return async () => ({
    ...(await end()),
    isLeader: host.index === leader,
    wireguardCpu: endBeside && (await endBeside()).cpu,
  })
}

function bytesOf(host: LabHost): InterfaceBytes {
  const bytes = host.bytes()
  if (bytes === null) throw new Error(`${host.name} has no interface`)
  return bytes
}

function ownFigures(costs: readonly OwnCost[]): Figure[] {
  const followers = costs.filter((cost) => !cost.isLeader)
  const leaders = costs.filter((cost) => cost.isLeader)
  const wire = (of: readonly OwnCost[]): number[] => of.map((cost) => cost.sent + cost.received)
  const wireguard = costs.flatMap((cost) => cost.wireguardCpu ?? [])
  const below = (value: number) => ({ bound: 'below', value }) as const
  return [
    {
      name: 'idle, N=10: sent and received, not the leader',
      unit: 'kB/s',
      samples: wire(followers),
      target: below(1),
    },
    {
      name: 'idle, N=10: of that, sent',
      unit: 'kB/s',
      samples: followers.map((cost) => cost.sent),
      target: null,
    },
    {
      name: 'idle, N=10: sent and received, the leader',
      unit: 'kB/s',
      samples: wire(leaders),
      target: below(1 + 0.2 * HOSTS),
    },
    {
      name: 'idle, N=10: of that, sent',
      unit: 'kB/s',
      samples: leaders.map((cost) => cost.sent),
      target: null,
    },
    {
      name: 'idle, N=10: CPU of a daemon',
      unit: '% of a core',
      samples: costs.map((cost) => cost.cpu),
      target: below(0.3),
    },
    ...(wireguard.length === 0
      ? []
      : [
          {
            name: 'idle, N=10: CPU of wireguard-go beside it',
            unit: '% of a core',
            samples: wireguard,
            target: null,
          },
        ]),
    {
      name: 'idle, N=10: RSS of a daemon',
      unit: 'MiB',
      samples: costs.map((cost) => cost.rss),
      target: null,
    },
    {
      name: 'idle, N=10: of that, not pages of node itself',
      unit: 'MiB',
      samples: costs.map((cost) => cost.own),
      target: null,
    },
    {
      name: 'idle, N=10: PSS of a daemon',
      unit: 'MiB',
      samples: costs.map((cost) => cost.proportional),
      target: null,
    },
  ]
}
