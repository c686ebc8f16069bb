/** Powers off this machine. The operating system then stops Kubernetes and the remaining containers. */
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { runProgram } from '../../host/base/run-program.ts'
import { serviceManager } from '../../host/distribution/service/service.ts'

export interface PowerSwitch {
  /** Requests the power-off without waiting for it. Returns the error, or null if the request was accepted. */
  powerOff(withinMs: number): Promise<string | null>
  /** Removes the temporary systemd timeouts after a failed shutdown. */
  undo(): Promise<void>
}

const COMMAND_TIMEOUT_MS = 20_000
/** The upper limit for a service's stop timeout during a shutdown, in seconds. It equals systemd's default. */
const STOP_TIMEOUT_MAX_S = 90

/**
 * Returns systemd drop-ins that bound the power-off. By default systemd waits 90 s for each hung service, and again for
 * leftover processes such as containerd's shims. Services get half of the time, and leftover processes a third. Disks
 * are unmounted in any case.
 */
function timeLimitDropIns(withinMs: number): Readonly<Record<string, string>> {
  const seconds = (share: number): number => Math.max(1, Math.floor((withinMs * share) / 1_000))
  return {
    'system/poweroff.target.d/muster.conf': `[Unit]\nJobTimeoutSec=${seconds(1 / 2)}\nJobTimeoutAction=poweroff-force\n`,
    'system.conf.d/muster-shutdown.conf': `[Manager]\nDefaultTimeoutStopSec=${Math.min(STOP_TIMEOUT_MAX_S, seconds(1 / 3))}\n`,
  }
}

export function powerSwitch(env: NodeJS.ProcessEnv, root = '/'): PowerSwitch {
  const run = async (binary: string, ...args: string[]): Promise<string | null> => {
    const { ok, why: reason } = await runProgram(binary, args, { env, timeoutMs: COMMAND_TIMEOUT_MS })
    return ok ? null : reason
  }

  const customCommand = env.MUSTER_POWEROFF || null
  if (customCommand !== null || serviceManager(root) !== 'systemd') {
    return { powerOff: () => run(customCommand ?? 'poweroff'), undo: async () => undefined }
  }

  const systemdRuntimePath = (name: string): string => join(root, 'run/systemd', name)

  const writeTimeLimits = async (withinMs: number): Promise<void> => {
    for (const [name, text] of Object.entries(timeLimitDropIns(withinMs))) {
      await mkdir(dirname(systemdRuntimePath(name)), { recursive: true })
      await writeFile(systemdRuntimePath(name), text)
    }
    await run('systemctl', 'daemon-reload')
  }

  return {
    async powerOff(withinMs) {
      // Shorten systemd's timeouts for stopping services. Ignore errors, because the machine must power off in any
      // case.
      await writeTimeLimits(withinMs).catch(() => undefined)
      return await run('systemctl', 'poweroff', '--ignore-inhibitors')
    },
    async undo() {
      for (const name of Object.keys(timeLimitDropIns(0))) await rm(systemdRuntimePath(name), { force: true })
      await run('systemctl', 'daemon-reload')
    },
  }
}
