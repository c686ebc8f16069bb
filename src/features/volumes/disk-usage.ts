/**
 * Reports the volumes that fill up a disk. To save I/O, a machine measures its volumes only if their disk is nearly
 * full.
 */
import { statfs } from 'node:fs/promises'
import * as z from 'zod'
import type { HostProblem } from '../../core/base/problem.ts'
import { percent } from '../../core/status/health.ts'
import type { Clock } from '../../host/base/clock.ts'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import type { QueryPeer } from '../../host/net/rpc/peers.ts'
import { volumePathSchema } from './calls.ts'
import type { LocalVolume, Machine } from './core/record.ts'
import { FREE_SPACE_RESERVES } from './free-space.ts'
import { measureDirectorySize } from './tools.ts'

/** The minimum fraction of a nearly full disk that a volume must occupy to be named in a warning. */
const REPORTED_SHARE_MIN = 0.1
/** A volume is measured again when its disk's usage has changed by one percent, or after this time. */
const CACHE_TTL_MS = 60 * 60_000

/** `diskUsed` and `share` are the fractions of the disk that are used in total, and by the volume. */
const usageSchema = z.object({ path: z.string(), diskUsed: z.number(), share: z.number() })
type Usage = z.infer<typeof usageSchema>

const DISK_USAGE_CALL = peerCall({
  about: 'volume-disk-usage',
  request: z.object({ paths: z.array(volumePathSchema) }),
  item: z.array(usageSchema),
  isRoutine: true,
  isForServers: true,
})

export function diskUsageHandler(clock: Clock, signal: AbortSignal): PeerCallHandler {
  let cache: (Usage & { readonly at: number })[] = []
  let pendingMeasurement: Promise<Usage[]> | null = null

  const measure = async (path: string): Promise<typeof cache> => {
    const { bavail, blocks, bsize } = await statfs(path)
    const diskUsed = 1 - bavail / blocks
    const at = clock.monotonic()
    if (diskUsed <= 1 - FREE_SPACE_RESERVES.backup) return []

    const cached = cache.find((usage) => usage.path === path)
    if (cached && Math.abs(cached.diskUsed - diskUsed) < 0.01 && at - cached.at < CACHE_TTL_MS) {
      return [cached]
    }
    const bytes = await measureDirectorySize(path, 'allocated', { signal, isUrgent: false })
    return [{ path, diskUsed, at, share: Math.min(diskUsed, bytes / (blocks * bsize)) }]
  }

  const measureAll = async (paths: readonly string[]): Promise<Usage[]> => {
    const usages: typeof cache = []
    // A missing or unreadable volume is skipped, because its backup reports that error.
    for (const path of paths) usages.push(...(await measure(path).catch(() => [])))
    cache = usages
    return usages.filter(({ share }) => share >= REPORTED_SHARE_MIN)
  }

  // Concurrent requests from several servers share one run of `du`. If a request times out first, the server gets the
  // cached result with its next request.
  return handleCall(DISK_USAGE_CALL, async ({ paths }) => {
    pendingMeasurement ??= measureAll(paths).finally(() => {
      pendingMeasurement = null
    })
    return [await pendingMeasurement]
  })
}

/** Returns a problem for each large volume on a nearly full disk. Machines that do not respond are left out. */
export async function diskUsageProblems(
  ask: QueryPeer,
  volumes: readonly LocalVolume[],
  machines: readonly Machine[],
): Promise<HostProblem[]> {
  const lists = machines.map(async ({ id, name, alive }) => {
    const machineVolumes = volumes.filter(({ machine }) => machine === name)
    if (!alive || machineVolumes.length === 0) return []
    const usages = await itemFrom(ask, id, DISK_USAGE_CALL, { paths: machineVolumes.map(({ path }) => path) })
    return machineVolumes.flatMap((volume) => {
      const usage = usages?.find(({ path }) => path === volume.path)
      return usage === undefined ? [] : buildDiskUsageProblem(volume, usage)
    })
  })
  return (await Promise.all(lists)).flat()
}

const buildDiskUsageProblem = ({ claim, machine }: LocalVolume, { diskUsed, share }: Usage): HostProblem => ({
  code: `volume.fills-disk.${claim}`,
  message: `the volume ${claim} takes ${percent(share)} of a disk on ${machine} that is ${percent(diskUsed)} full`,
  hint: `delete data from the volume, or move it to a machine with more space: \`muster volume move ${claim} --to NODE\``,
})
