/** Sets the daemon's process name, and notifies systemd when the daemon is ready. */
import { writeFileSync } from 'node:fs'
import type { Log } from '../base/log/log.ts'
import { runProgram } from '../base/run-program.ts'

/** Sets the process name that `ps` shows, which is "node-MainThread" by default. */
export function setProcessName(): void {
  try {
    writeFileSync('/proc/self/comm', 'muster')
  } catch {
    // Ignore the error. Without /proc, `ps` does not work, so the process name does not matter.
  }
}

/**
 * Returns a function that tells systemd that the daemon is ready (sd_notify(3)). Removes NOTIFY_SOCKET from the
 * environment, so that etcd and k3s do not send notifications on the daemon's behalf.
 */
export function takeNotifySocket(environment: NodeJS.ProcessEnv, log: Log): () => Promise<void> {
  const { NOTIFY_SOCKET: socket, PATH } = environment
  delete environment.NOTIFY_SOCKET

  return async () => {
    if (socket === undefined) return
    // Use systemd-notify, because Node does not support Unix datagram sockets.
    const env = { NOTIFY_SOCKET: socket, PATH }
    const result = await runProgram('systemd-notify', ['--ready'], { env, isEnvWhole: true })
    if (!result.ok) log.write('warn', 'daemon.unannounced', { message: result.why })
  }
}
