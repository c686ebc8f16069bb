/** What systemd and `ps` see of the daemon. */
import { writeFileSync } from 'node:fs'
import type { Log } from '../base/log/log.ts'
import { runProgram } from '../base/run-program.ts'

/** Node's own is MainThread. */
export function nameProcess(): void {
  try {
    writeFileSync('/proc/self/comm', 'muster')
  } catch {
    // Without /proc, `ps` shows nothing either.
  }
}

/**
 * Or etcd and k3s would report to systemd in the daemon's name (sd_notify(3)). @returns reports that the
 * daemon is ready
 */
export function takeNotifySocket(environment: NodeJS.ProcessEnv, log: Log): () => Promise<void> {
  const { NOTIFY_SOCKET: socket, PATH } = environment
  delete environment.NOTIFY_SOCKET
  return async () => {
    if (socket === undefined) return
    // Node has no Unix datagram sockets.
    const env = { NOTIFY_SOCKET: socket, PATH }
    const said = await runProgram('systemd-notify', ['--ready'], { env, isEnvWhole: true })
    if (!said.ok) log.write('warn', 'daemon.unannounced', { message: said.why })
  }
}
