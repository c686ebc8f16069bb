/**
 * Longhorn's replicas write to sparse files and never sync them, so a power cut of all machines can lose what a
 * database has confirmed. With the attribute S the file system syncs each write, and new files inherit that.
 */
import { stat } from 'node:fs/promises'
import type { HostProblem } from '../../core/base/problem.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { runProgram } from '../../host/base/run-program.ts'

/** Longhorn makes it when it starts, well before its first volume. */
const REPLICAS = '/var/lib/longhorn/replicas'
const LOOK_MS = 10_000

export function syncLonghornReplicas(
  isWanted: () => boolean,
  directory = REPLICAS,
): { problems(): HostProblem[]; stop(): Promise<void> } {
  let marked = ''
  let fault: string | null = null
  const loop = new ControllerLoop({
    async reconcile(signal) {
      const found = isWanted() ? await stat(directory).catch(() => null) : null
      // It is another one after Longhorn was installed anew, or a disk was mounted there.
      const identity = `${found?.dev} ${found?.ino} ${found?.birthtimeMs}`
      if (found === null) fault = null
      if (found === null || identity === marked) return LOOK_MS
      const { ok, why } = await runProgram('chattr', ['-R', '+S', `${directory}/`], { signal })
      fault = ok ? null : (why.split('\n')[0] ?? '')
      if (ok) marked = identity
      return LOOK_MS
    },
    isCoalesced: true,
  })
  const problem = (): HostProblem => ({
    code: 'volume.longhorn-unsynced',
    severity: 'warning',
    message: `a power cut can lose writes of Longhorn’s volumes, because ${directory} cannot be made synchronous: ${fault}`,
    hint: 'install chattr, which is in e2fsprogs, and keep that directory on ext4 or XFS',
  })
  return { problems: () => (fault === null ? [] : [problem()]), stop: () => loop.stop() }
}
