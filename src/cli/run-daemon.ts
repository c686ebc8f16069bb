/** Runs the daemon for `muster up`. A failed start counts against an OS image that is on trial. */
import { resolveStateDirectory } from '../config/local/host-settings.ts'
import type { ConfigInputs } from '../config.ts'
import { afterFailedStart } from '../host/os/rollout-step/failed-start.ts'

export const loadDaemon = () => import('../host/daemon.ts')

export async function runDaemonOrRollBack(inputs: ConfigInputs, version: string): Promise<number> {
  try {
    // A module that fails while it loads is also a failed start.
    const { runDaemon } = await loadDaemon()
    return await runDaemon(inputs, version)
  } catch (error) {
    // This may roll back an OS image that is on trial, and returns the error to report.
    throw await afterFailedStart(error, inputs.env, resolveStateDirectory(inputs))
  }
}
