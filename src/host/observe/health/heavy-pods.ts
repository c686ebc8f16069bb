/**
 * Finds the pods that overload this machine. It reads cgroups and log directories, so that it works while Kubernetes is
 * slow. It runs only for a health request, and reads cgroups only if the machine is short of CPU or memory.
 */
import { stat } from 'node:fs/promises'
import { totalmem } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { HeavyPods, MachineHealth, PodUsage } from '../../../core/status/health.ts'
import { cgroupCounter, cgroupRoot, podCgroups, podUidOf, unreclaimableBytes } from '../../base/cgroups.ts'
import { readDirectoryOrEmpty } from '../../base/files/read.ts'

/** The load per core, or the fraction of memory in use, from which a machine is short of that resource. */
const SHORT = 0.9
/** A pod is heavy if it has this fraction of the CPU time that the machine uses. */
const HEAVY_CPU_SHARE = 0.25
/** A pod is heavy if it has this fraction of the memory. A leak must take that much to exhaust a healthy machine. */
const HEAVY_MEMORY_SHARE = 1 - SHORT
/** The load also counts processes that wait for the disk, so the CPUs of a loaded machine can be idle. */
const CORES_MIN = 0.1
const CPU_SAMPLE_MS = 200
const HEAVY_LOG_BYTES_PER_S = 2 ** 20
/** The size at which the kubelet rotates a log. A shorter burst is not a flood. */
const LOG_BYTES_MIN = 10 * 2 ** 20
const LOG_RECENT_MS = 30_000

/** An amount that a pod uses, by the pod's UID. */
type Measured = readonly [uid: string | undefined, amount: number]

export async function findHeavyPods(
  machine: Pick<MachineHealth, 'load' | 'memory'>,
  root = '/',
): Promise<HeavyPods> {
  const directory = join(root, 'var/log/pods')
  const pods = readDirectoryOrEmpty(directory).flatMap((entry) => {
    const [, namespace, name, uid] = /^([a-z\d-]+)_([a-z\d.-]+)_([\da-f-]+)$/.exec(entry) ?? []
    return uid === undefined ? [] : { uid, name: `${namespace}/${name}`, logs: join(directory, entry) }
  })
  if (pods.length === 0) return {}

  const heaviest = (measured: readonly Measured[]): PodUsage | undefined => {
    const [uid, amount = 0] = measured.toSorted(([, a], [, b]) => b - a)[0] ?? []
    const pod = pods.find((each) => each.uid === uid)
    return pod && { pod: pod.name, amount }
  }

  const measured = await Promise.all([
    machine.load >= SHORT ? heavyOnCpu(cgroupRoot('cpuacct', root)) : [],
    machine.memory >= SHORT ? heavyOnMemory(cgroupRoot('memory', root)) : [],
    Promise.all(pods.map(async ({ uid, logs }): Promise<Measured> => [uid, await logRate(logs)])).then(
      (rates) => rates.filter(([, rate]) => rate >= HEAVY_LOG_BYTES_PER_S),
    ),
  ])
  const [cpu, memory, logs] = measured.map(heaviest)
  return { ...(cpu && { cpu }), ...(memory && { memory }), ...(logs && { logs }) }
}

const cpuMs = (group: string): number =>
  cgroupCounter(group, 'cpu.stat', /^usage_usec (\d+)/m) / 1e3 ||
  cgroupCounter(group, 'cpuacct.usage', /(\d+)/) / 1e6

async function heavyOnCpu(hierarchy: string): Promise<Measured[]> {
  const coresOf = async (group: string): Promise<Measured> => {
    const before = cpuMs(group)
    const began = performance.now()
    await sleep(CPU_SAMPLE_MS)
    return [podUidOf(group), (cpuMs(group) - before) / (performance.now() - began)]
  }

  const groups = await podCgroups(hierarchy)
  const [[, total], ...pods] = await Promise.all([coresOf(hierarchy), ...groups.map(coresOf)])
  return pods.filter(([, cores]) => cores >= Math.max(CORES_MIN, HEAVY_CPU_SHARE * total))
}

async function heavyOnMemory(hierarchy: string): Promise<Measured[]> {
  return (await podCgroups(hierarchy))
    .map((group): Measured => [podUidOf(group), unreclaimableBytes(group)])
    .filter(([, bytes]) => bytes >= HEAVY_MEMORY_SHARE * totalmem())
}

/** Returns the highest rate, in bytes per second, at which one of a pod's recent log files was written. */
async function logRate(directory: string): Promise<number> {
  const pathsIn = (parent: string): string[] => readDirectoryOrEmpty(parent).map((name) => join(parent, name))
  const uncompressed = pathsIn(directory)
    .flatMap(pathsIn)
    .filter((path) => /\.log[\d.-]*$/.test(path))
  const rates = uncompressed.map(async (path) => {
    const file = await stat(path).catch(() => null)
    if (file === null || file.size < LOG_BYTES_MIN || Date.now() - file.mtimeMs > LOG_RECENT_MS) return 0
    const seconds = (file.mtimeMs - file.birthtimeMs) / 1_000
    return seconds < 1 ? 0 : file.size / seconds
  })
  return Math.max(0, ...(await Promise.all(rates)))
}
