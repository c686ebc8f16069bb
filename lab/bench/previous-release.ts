/**
 * Compares this release with the previous one. One server of each runs at the same time, so both see the same load. The
 * servers use the fake k3s, because most of the daemon's periodic work needs Kubernetes.
 */
import { rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LabHost } from '../machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../machines/lab-machine.ts'
import type { MusterProgram } from '../machines/program.ts'
import { RELEASE_BEFORE, release } from '../machines/released.ts'
import { until } from '../machines/until.ts'
import { type Figure, spread } from './figure.ts'
import { kubernetesOf } from './kubernetes.ts'
import { cpuSeconds, memory } from './process-cost.ts'
import { type Bench, type Setting, startAll, untilReady, withLab } from './setting.ts'

const SETTLE_MS = 60_000
const MEASURE_MS = 120_000
const STATUS_ROUNDS = 7
const START_ROUNDS = 11

export async function previousRelease(bench: Bench): Promise<Figure[]> {
  const { settings, prepare } = kubernetesOf({})
  const withServer = (program: MusterProgram, use: (setting: Setting) => Promise<Figure[]>) =>
    withLab({ program }, 1, 'k3s', use, { settings, more: { address: '10.77.0.100' } })
  const form = async (setting: Setting): Promise<void> => {
    await prepare(setting.lab)
    await startAll(setting, setting.lab.hosts, { env: { NODE_COMPILE_CACHE: `${DISK_PATH}/compiled` } })
    await untilReady(setting, 600_000)
    setting.watch.stop()
  }
  const { program, directory } = await release(RELEASE_BEFORE)
  return await withServer(program, (previous) =>
    withServer(bench.program, async (current) => {
      await Promise.all([previous, current].map(form))
      bench.say(`two idle servers: settling ${SETTLE_MS / 1_000} s, measuring ${MEASURE_MS / 1_000} s`)
      await sleep(SETTLE_MS)
      return await measure(previous.lab.hosts, current.lab.hosts)
    }),
  ).finally(() => rmSync(directory, { recursive: true }))
}

async function measure(previous: readonly LabHost[], current: readonly LabHost[]): Promise<Figure[]> {
  const servers = [...previous, ...current]
  const idle = await Promise.all(servers.map(idleCost))
  const runs: Awaited<ReturnType<typeof timeStatus>>[] = []
  for (let round = 0; round < STATUS_ROUNDS; round++)
    for (const host of servers) runs.push(await timeStatus(host))
  const starts: Awaited<ReturnType<typeof timeStart>>[] = []
  for (let round = 0; round < START_ROUNDS; round++)
    for (const host of servers) starts.push(await timeStart(host))

  function compare<T extends { host: LabHost }>(
    name: string,
    unit: string,
    all: T[],
    value: (one: T) => number,
  ): Figure[] {
    const samplesOf = (hosts: readonly LabHost[]) => all.filter(({ host }) => hosts.includes(host)).map(value)
    const limit = 1.1 * spread(samplesOf(previous)).median
    return [
      { name: `${name}, ${RELEASE_BEFORE}`, unit, samples: samplesOf(previous), target: null },
      {
        name: `${name}, this release`,
        unit,
        samples: samplesOf(current),
        target: { bound: 'below', value: limit },
      },
    ]
  }
  return [
    ...compare('CPU of an idle daemon', '% of a core', idle, ({ cpu }) => cpu),
    ...compare('RSS of an idle daemon', 'MiB', idle, ({ rss }) => rss),
    ...compare('muster status, elapsed time', 'ms', runs, ({ elapsedMs }) => elapsedMs),
    ...compare('muster status, CPU time', 'ms', runs, ({ cpuMs }) => cpuMs),
    ...compare('daemon start, CPU time', 'ms', starts, ({ cpuMs }) => cpuMs),
  ]
}

async function idleCost(host: LabHost): Promise<{ host: LabHost; cpu: number; rss: number }> {
  const pid = host.daemonPid
  if (pid === null) throw new Error(`${host.name} has no daemon`)
  const before = cpuSeconds(pid)
  await sleep(MEASURE_MS)
  return { host, cpu: (100 * (cpuSeconds(pid) - before)) / (MEASURE_MS / 1_000), rss: memory(pid).rss }
}

/** Restarts the daemon without a compile cache, and returns its CPU time until the first status response. */
async function timeStart(host: LabHost): Promise<{ host: LabHost; cpuMs: number }> {
  await host.stop()
  await host.startDaemon({ env: { NODE_DISABLE_COMPILE_CACHE: '1' } })
  await until('the daemon answers', () => host.status(), { everyMs: 20 })
  if (host.daemonPid === null) throw new Error(`${host.name} has no daemon`)
  return { host, cpuMs: 1_000 * cpuSeconds(host.daemonPid) }
}

/** Times the command on the machine itself. Like an installed command, it runs without a compile cache. */
async function timeStatus(host: LabHost): Promise<{ host: LabHost; elapsedMs: number; cpuMs: number }> {
  const script = `unset NODE_COMPILE_CACHE; TIMEFORMAT='%R %U %S'; time ${SHARED_PATH}/muster status 2>&1`
  const { exitCode, stdout, stderr } = await host.exec(['bash', '-c', script])
  if (exitCode !== 0) throw new Error(stdout)
  const [elapsedMs = 0, user = 0, system = 0] = stderr.split(' ').map((seconds) => 1_000 * Number(seconds))
  return { host, elapsedMs, cpuMs: user + system }
}
