/** Keeps the programs that the daemon runs from inheriting its protection against the kernel's OOM killer. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** Raises a child's negative OOM score adjustment to 0, so that a backup or a command is not favoured over a pod. */
export function dropOomProtection(pid: number | undefined, root = '/'): void {
  if (pid === undefined) return
  const file = join(root, `proc/${pid}/oom_score_adj`)
  try {
    if (Number(readFileSync(file, 'utf8')) < 0) writeFileSync(file, '0')
  } catch {
    // The child has already exited, or this system has no /proc.
  }
}
