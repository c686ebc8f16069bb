/**
 * Finds the pods that overload this machine. It reads cgroups and log directories, so that it works while Kubernetes is
 * slow. It runs only for a health request, and reads cgroups only if the machine is short of CPU or memory.
 */
import { stat } from 'node:fs/promises'
import { totalmem } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { HeavyPods, MachineHealth, PodUsage } from '../../../core/status/health.ts'
import {
  cgroupRoot,
  parsePodUid,
  podCgroups,
  readCgroupCounter,
  unreclaimableBytes,
} from '../../base/cgroups.ts'
import { readDirectoryOrEmpty } from '../../base/files/read.ts'

/** The load per core, or the fraction of memory in use, from which a machine is short of that resource. */
const PRESSURE_THRESHOLD = 0.9
/** A pod is heavy if it has this fraction of the CPU time that the machine uses. */
const HEAVY_CPU_SHARE = 0.25
/** A pod is heavy if it has this fraction of the memory. A leak must take that much to exhaust a healthy machine. */
const HEAVY_MEMORY_SHARE = 1 - PRESSURE_THRESHOLD
/** The load also counts processes that wait for the disk, so the CPUs of a loaded machine can be idle. */
const CORES_MIN = 0.1
const CPU_SAMPLE_DURATION_MS = 200
const HEAVY_LOG_BYTES_PER_S = 2 ** 20
/** The size at which the kubelet rotates a log. A shorter burst is not a flood. */
const LOG_BYTES_MIN = 10 * 2 ** 20
const LOG_RECENT_WINDOW_MS = 30_000

/** An amount that a pod uses, by the pod's UID. */
type PodMeasurement = readonly [uid: string | undefined, amount: number]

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

  const findHeaviest = (measurements: readonly PodMeasurement[]): PodUsage | undefined => {
    const [uid, amount = 0] = measurements.toSorted(([, a], [, b]) => b - a)[0] ?? []
    const pod = pods.find((candidate) => candidate.uid === uid)
    return pod && { pod: pod.name, amount }
  }

  const measurements = await Promise.all([
    machine.load >= PRESSURE_THRESHOLD ? findCpuHeavyPods(cgroupRoot('cpuacct', root)) : [],
    machine.memory >= PRESSURE_THRESHOLD ? findMemoryHeavyPods(cgroupRoot('memory', root)) : [],
    Promise.all(
      pods.map(async ({ uid, logs }): Promise<PodMeasurement> => [uid, await measureLogRate(logs)]),
    ).then((rates) => rates.filter(([, rate]) => rate >= HEAVY_LOG_BYTES_PER_S)),
  ])
  const [cpu, memory, logs] = measurements.map(findHeaviest)
  return { ...(cpu && { cpu }), ...(memory && { memory }), ...(logs && { logs }) }
}

/** Reads a cgroup's CPU time from cgroup v2 (microseconds), or else from cgroup v1 (nanoseconds). */
const cpuTimeMs = (cgroup: string): number =>
  readCgroupCounter(cgroup, 'cpu.stat', /^usage_usec (\d+)/m) / 1e3 ||
  readCgroupCounter(cgroup, 'cpuacct.usage', /(\d+)/) / 1e6

async function findCpuHeavyPods(hierarchy: string): Promise<PodMeasurement[]> {
  const measureCores = async (cgroup: string): Promise<PodMeasurement> => {
    const cpuBeforeMs = cpuTimeMs(cgroup)
    const startedAt = performance.now()
    await sleep(CPU_SAMPLE_DURATION_MS)
    return [parsePodUid(cgroup), (cpuTimeMs(cgroup) - cpuBeforeMs) / (performance.now() - startedAt)]
  }

  const cgroups = await podCgroups(hierarchy)
  const [[, total], ...pods] = await Promise.all([measureCores(hierarchy), ...cgroups.map(measureCores)])
  return pods.filter(([, cores]) => cores >= Math.max(CORES_MIN, HEAVY_CPU_SHARE * total))
}

async function findMemoryHeavyPods(hierarchy: string): Promise<PodMeasurement[]> {
  return (await podCgroups(hierarchy))
    .map((cgroup): PodMeasurement => [parsePodUid(cgroup), unreclaimableBytes(cgroup)])
    .filter(([, bytes]) => bytes >= HEAVY_MEMORY_SHARE * totalmem())
}

/** Returns the highest rate, in bytes per second, at which one of a pod's recent log files was written. */
async function measureLogRate(directory: string): Promise<number> {
  const pathsIn = (parent: string): string[] => readDirectoryOrEmpty(parent).map((name) => join(parent, name))
  const uncompressed = pathsIn(directory)
    .flatMap(pathsIn)
    .filter((path) => /\.log[\d.-]*$/.test(path))

  const rates = uncompressed.map(async (path) => {
    const file = await stat(path).catch(() => null)
    if (file === null || file.size < LOG_BYTES_MIN || Date.now() - file.mtimeMs > LOG_RECENT_WINDOW_MS) {
      return 0
    }
    const seconds = (file.mtimeMs - file.birthtimeMs) / 1_000
    return seconds < 1 ? 0 : file.size / seconds
  })
  return Math.max(0, ...(await Promise.all(rates)))
}
