/** Identifies a process even after its PID was reused. */
import { processStat } from '../../distribution/service/detached.ts'

/** Returns the PID and the start time in ticks since boot, such as `4711 90210`, or null if the process has exited. */
export function processIdentity(pid: number, root = '/'): string | null {
  const fields = processStat(pid, root)
  const [state, ticks] = [fields[0], fields[19]]
  return state === 'Z' || ticks === undefined ? null : `${pid} ${ticks}`
}

export const isProcessAlive = (process: string, root = '/'): boolean =>
  processIdentity(Number(process.split(' ')[0]), root) === process
