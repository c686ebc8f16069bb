/** Reads the CPU time and memory of processes from /proc. */
import { readFileSync } from 'node:fs'
import { processStat } from '../../src/host/base/processes.ts'
import type { LabHost } from '../machines/host.ts'
import { childrenOf } from '../machines/lab-machine.ts'

/** USER_HZ, which is 100 on all usual architectures. */
const TICKS_PER_SECOND = 100

/** Sums utime and stime (proc(5)). `with children` adds the time of the children that have exited. */
export const cpuSeconds = (pids: readonly number[], scope: 'alone' | 'with children'): number =>
  pids
    .flatMap((pid) => processStat(pid).slice(11, scope === 'alone' ? 13 : 15))
    .reduce((sum, ticks) => sum + Number(ticks) / TICKS_PER_SECOND, 0)

/** Lists the daemon and its descendants, without the services in `except` and their descendants. */
export function daemonProcesses({ daemonPid, name }: LabHost, except: readonly number[]): number[] {
  if (daemonPid === null) throw new Error(`${name} has no daemon`)
  const treeOf = (pid: number): number[] =>
    except.includes(pid) ? [] : [pid, ...childrenOf(pid).flatMap(treeOf)]
  return treeOf(daemonPid)
}

export async function k3sProcess(host: LabHost): Promise<number> {
  const [pid, ...more] = await host.processes('k3s(-server)?')
  if (pid === undefined || more.length > 0) throw new Error(`${host.name} does not run exactly one k3s`)
  return pid
}

export const residentMiB = ({ daemonPid }: LabHost): number =>
  Number(/^Rss:\s+(\d+)/m.exec(readFileSync(`/proc/${daemonPid}/smaps_rollup`, 'utf8'))?.[1]) / 1024
