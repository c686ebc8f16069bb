/** Applies an app, makes a backup and restarts a k3s in every round, and checks that the daemons do not grow. */
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { EXAMPLE_APP } from '../k3s/with-add-ons.ts'
import { type LabHost, pathOn } from '../machines/host.ts'
import { STATE_PATH } from '../machines/lab.ts'
import { until } from '../machines/until.ts'
import { eventually, type Shop } from './apps/shop.ts'
import { type Figure, figureOf } from './figure.ts'
import { daemonProcesses, k3sProcess } from './process-cost.ts'
import type { Bench } from './setting.ts'

/** By the middle of the run, the backups and the app's history have reached their limits. */
const ROUNDS = 40
const HEAP_FILE = '/run/heap'
const HEAP_PROBE = `process.on('SIGUSR2', () => {
  gc()
  require('node:fs').writeFileSync('${HEAP_FILE}', String(process.memoryUsage().heapUsed))
})`
/** Smaller growth is noise. A leak of one descriptor or process per round exceeds these limits. */
const LIMITS = [
  ['heap', 'MiB', 2],
  ['descriptors', 'open', 5],
  ['processes', 'running', 2],
  ['state', 'MiB', 10],
] as const
type Usage = Readonly<Record<(typeof LIMITS)[number][0], number>>

export async function soak(shop: Shop, { soakMinutes, say }: Bench): Promise<Figure[]> {
  const probe = shop.lab.share('heap.cjs', HEAP_PROBE)
  await shop.restartDaemons(null, { NODE_OPTIONS: `--expose-gc --require ${probe}` })
  const [from, totalMs] = [performance.now(), soakMinutes * 60_000]
  const rounds: Usage[][] = []
  while (rounds.length < 2 || performance.now() - from < totalMs) {
    await shop.apply('shop', EXAMPLE_APP.replace('Welcome', `Welcome ${rounds.length}`))
    await shop.muster('snapshot', 'save')
    await restartK3s(shop.serverCalled(shop.machines[rounds.length % 3]?.name))
    await shop.untilWell()
    await sleep(Math.max(0, from + ((rounds.length + 1) * totalMs) / ROUNDS - performance.now()))
    rounds.push(await Promise.all(shop.machines.map(usageOf)))
    say(`soak, round ${rounds.length}: ${JSON.stringify(rounds.at(-1))}`)
  }
  // Compare the lowest values of the last two quarters, which ignores work in progress.
  const quarter = Math.ceil(rounds.length / 4)
  return LIMITS.map(([key, unit, limit]) => {
    const growth = shop.machines.map((_, i) => {
      const values = rounds.map((round) => round[i]?.[key] ?? Number.NaN)
      return Math.min(...values.slice(-quarter)) - Math.min(...values.slice(-2 * quarter, -quarter))
    })
    return figureOf(`soak: largest growth of ${key}`, unit, [Math.max(...growth)], limit)
  })
}

async function restartK3s(host: LabHost): Promise<void> {
  const logged = host.log().length
  process.kill(await k3sProcess(host), 'SIGKILL')
  await eventually('k3s is ready again', () => host.log().includes('k3s.ready', logged))
}

async function usageOf(host: LabHost): Promise<Usage> {
  const processes = daemonProcesses(host, [await k3sProcess(host)])
  const heapFile = pathOn(host, HEAP_FILE)
  rmSync(heapFile, { force: true })
  if (host.daemonPid !== null) process.kill(host.daemonPid, 'SIGUSR2')
  const heap = await until('the heap is measured', () => Number(readFileSync(heapFile, 'utf8')) || null)
  return {
    heap: Number((heap / 2 ** 20).toFixed(1)),
    descriptors: readdirSync(`/proc/${host.daemonPid}/fd`).length,
    processes: processes.length,
    state: Number.parseInt((await host.exec(['du', '-sm', STATE_PATH])).stdout, 10),
  }
}
