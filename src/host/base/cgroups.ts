/** Finds the cgroups of this machine's pods, with cgroup v1 or v2. */
import { existsSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'

/** Returns the root of the hierarchy that has a controller, which is given by its name in cgroup v1. */
export function cgroupRoot(controller: 'freezer' | 'cpuacct' | 'memory', root = '/'): string {
  const unified = join(root, 'sys/fs/cgroup')
  return existsSync(join(unified, controller)) ? join(unified, controller) : unified
}

/** Matches a pod's cgroup: `kubepods/burstable/podUID`, or with systemd `kubepods-burstable-podUID.slice`. */
const POD = /pod([0-9a-f_-]{32,36})(?:\.slice)?$/
/** The depth of the search for pod cgroups. It allows for a kubelet `--cgroup-root` of two levels. */
const DEPTH_MAX = 5

export const podUidOf = (group: string): string | undefined => POD.exec(group)?.[1]?.replaceAll('_', '-')

export async function childCgroups(group: string): Promise<string[]> {
  const entries = await readdir(group, { withFileTypes: true }).catch(() => [])
  return entries.filter((entry) => entry.isDirectory()).map(({ name }) => join(group, name))
}

export async function podCgroups(group: string, depth = 0): Promise<string[]> {
  if (POD.test(group)) return [group]
  const below = depth === DEPTH_MAX ? [] : await childCgroups(group)
  return (await Promise.all(below.map((each) => podCgroups(each, depth + 1)))).flat()
}
