/** Identifies a process even after its PID was reused. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the PID and the start time in ticks since boot, such as `4711 90210`, or null if the process has exited. */
export function processIdentity(pid: number, root = '/'): string | null {
  let text: string
  try {
    text = readFileSync(join(root, `proc/${pid}/stat`), 'utf8')
  } catch {
    return null
  }
  // The command name in parentheses may contain spaces, so count the fields of proc(5) from the last `)`.
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
  const [state, ticks] = [fields[0], fields[19]]
  return state === 'Z' || ticks === undefined ? null : `${pid} ${ticks}`
}

export const isProcessAlive = (process: string, root = '/'): boolean =>
  processIdentity(Number(process.split(' ')[0]), root) === process
