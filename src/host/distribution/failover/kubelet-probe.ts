/** Probes a machine's kubelet port over the mesh. The probe is only a TCP handshake, and sends no data. */
import { connect } from 'node:net'
import { setImmediate as readSockets, setTimeout as sleep } from 'node:timers/promises'
import { errorCode } from '../../../core/base/error-text.ts'
import { KUBELET_PROBE_TIMEOUT_MS } from '../../../core/base/timing.ts'
import { KUBELET_PORT } from '../kubernetes/paths.ts'

/**
 * Whether a TCP connection to the kubelet gets no response. A refused connection counts as a response, because the
 * machine is then up, and its pods keep running while k3s restarts. The probe always lasts KUBELET_PROBE_TIMEOUT_MS, so
 * that muster on the probed machine also has that long to show that it is alive.
 */
export async function isKubeletUnreachable(address: string, port = KUBELET_PORT): Promise<boolean> {
  let isUnreachable = true
  const socket = connect({ host: address, port })
  socket.once('connect', () => {
    isUnreachable = false
    socket.destroy()
  })
  socket.on('error', (error) => {
    isUnreachable &&= UNREACHABLE_ERRORS.has(errorCode(error) ?? '')
  })

  await sleep(KUBELET_PROBE_TIMEOUT_MS)
  // Let the event loop deliver a response that arrived while this process was busy.
  await readSockets()
  socket.destroy()
  return isUnreachable
}

/** The errors that mean the remote machine is unreachable. Others, such as EMFILE, are local and prove nothing. */
const UNREACHABLE_ERRORS: ReadonlySet<string> = new Set(['EHOSTUNREACH', 'ETIMEDOUT'])
