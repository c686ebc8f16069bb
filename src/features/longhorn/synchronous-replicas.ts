/**
 * Makes Longhorn's writes durable with `chattr +S`, which new files inherit. Longhorn never syncs its sparse replica
 * files, so a power cut of all machines could otherwise lose transactions that a database has committed.
 */
import { stat } from 'node:fs/promises'
import type { HostProblem } from '../../core/base/problem.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import { runProgram } from '../../host/base/run-program.ts'

/**
 * The directory of Longhorn's replica files. Longhorn creates it at startup, which gives muster time to enable
 * synchronous writes on it before the first volume exists.
 */
const REPLICAS_DIRECTORY = '/var/lib/longhorn/replicas'
const POLL_INTERVAL_MS = 10_000

export function syncLonghornReplicas(
  isEnabled: () => boolean,
  directory = REPLICAS_DIRECTORY,
): { problems(): HostProblem[]; stop(): Promise<void> } {
  let markedIdentity = ''
  let error: string | null = null
  const loop = new ControllerLoop({
    async reconcile(signal) {
      const stats = isEnabled() ? await stat(directory).catch(() => null) : null
      // Detect a replaced directory: Longhorn may have been reinstalled, or a disk may have been mounted there.
      const identity = `${stats?.dev} ${stats?.ino} ${stats?.birthtimeMs}`
      if (stats === null) error = null
      if (stats === null || identity === markedIdentity) return POLL_INTERVAL_MS

      const { ok, why: errorOutput } = await runProgram('chattr', ['-R', '+S', `${directory}/`], { signal })
      error = ok ? null : (errorOutput.split('\n')[0] ?? '')
      if (ok) markedIdentity = identity
      return POLL_INTERVAL_MS
    },
    isCoalesced: true,
  })

  const problem = (): HostProblem => ({
    code: 'volume.longhorn-unsynced',
    message: `a power failure can lose writes to Longhorn volumes, because synchronous writes cannot be enabled on ${directory}: ${error}`,
    hint: 'install chattr, which is in e2fsprogs, and keep that directory on ext4 or XFS',
  })

  return { problems: () => (error === null ? [] : [problem()]), stop: () => loop.stop() }
}
