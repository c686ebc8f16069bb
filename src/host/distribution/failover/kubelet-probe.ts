/** Knocks at a machine's kubelet through the mesh. Nothing is sent: the kernel's answer is enough. */
import { connect } from 'node:net'
import { setImmediate as readSockets, setTimeout as sleep } from 'node:timers/promises'
import { errorCode } from '../../../core/base/error-text.ts'
import { PROBE_MS } from '../../../core/base/timing.ts'

const KUBELET_PORT = 10_250

/**
 * A refused connection is an answer, too: k3s restarts there, or has no kubelet, and the pods run on. This always
 * takes PROBE_MS, in which the machine's daemon may answer as well.
 */
export async function isKubeletSilent(address: string, port = KUBELET_PORT): Promise<boolean> {
  let isSilent = true
  const socket = connect({ host: address, port })
  socket.once('connect', () => {
    isSilent = false
    socket.destroy()
  })
  socket.on('error', (error) => {
    isSilent &&= SILENCE.has(errorCode(error) ?? '')
  })
  await sleep(PROBE_MS)
  await readSockets()
  socket.destroy()
  return isSilent
}

/** Other errors, such as EMFILE, are this machine's own, and prove nothing. */
const SILENCE: ReadonlySet<string> = new Set(['EHOSTUNREACH', 'ETIMEDOUT'])
