/** Runs a command in a container, as `kubectl exec` does. Node's own WebSocket cannot send a client certificate. */
import { on } from 'node:events'
import { WebSocket } from 'ws'
import * as z from 'zod'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { parseKubeconfig } from '../../../host/distribution/control-plane.ts'
import { podPath } from '../../../host/distribution/kubernetes/pods.ts'
import { COMMAND_ANNOTATION } from '../core/policy.ts'
import { VolumeError } from '../errors.ts'

export interface Container {
  readonly namespace: string
  /** The name of the pod. */
  readonly name: string
  readonly container: string
}

const COMMAND_TIMEOUT_MS = 3_600_000
/** The first byte of each message is its channel. This channel carries the command's result. */
const STATUS_CHANNEL = 3
/**
 * A shell script that runs the command in $0 with pipefail, so that `pg_dump | gzip` fails if pg_dump does. Debian 12's
 * sh lacks pipefail, so the script also tries bash, and as a last resort runs without pipefail.
 */
const WITH_PIPEFAIL =
  'for s in sh bash; do $s -o pipefail -c : && exec $s -o pipefail -c "$0"; done; exec sh -c "$0"'
/** The size limit for a WebSocket message, which is well above the 32 KiB that Kubernetes sends at a time. */
const MESSAGE_BYTES_MAX = 1024 ** 2
const statusSchema = z.object({ status: z.string(), message: z.string().default('') })

/** Runs a shell command in a container. Its output is discarded, because it may contain app data or passwords. */
export async function execInContainer(
  kubeconfig: string,
  target: Container,
  command: string,
  cancelSignal: AbortSignal,
): Promise<void> {
  const { server, credentials } = parseKubeconfig(kubeconfig)
  const signal = AbortSignal.any([cancelSignal, AbortSignal.timeout(COMMAND_TIMEOUT_MS)])
  const query = new URLSearchParams({ container: target.container, stdout: 'true', stderr: 'true' })
  for (const arg of ['sh', '-c', WITH_PIPEFAIL, command]) query.append('command', arg)

  const dumpError = (reason: string) =>
    new VolumeError(
      `the volume’s pre-backup dump command failed in ${target.name}: ${reason}`,
      `run the command from the annotation ${COMMAND_ANNOTATION} with \`kubectl exec\`, which shows its output`,
    )

  const options = { ...credentials, maxPayload: MESSAGE_BYTES_MAX, perMessageDeflate: false }
  const socket = new WebSocket(`${server}${podPath(target)}/exec?${query}`, 'v4.channel.k8s.io', options)
  socket.on('unexpected-response', (_, { statusCode }) =>
    socket.emit('error', dumpError(`Kubernetes answers with status ${statusCode}`)),
  )

  try {
    for await (const [data] of on(socket, 'message', { signal, close: ['close'] })) {
      if (!Buffer.isBuffer(data) || data[0] !== STATUS_CHANNEL) continue
      const result = statusSchema.safeParse(jsonOrNull(data.toString('utf8', 1))).data
      if (result?.status === 'Success') return
      // Report only the exit code. Kubernetes' error message quotes the command, which may contain a password.
      if (result !== undefined) {
        throw dumpError(/exit code:? \d+/.exec(result.message)?.[0] ?? 'it could not be started with sh')
      }
    }
    throw dumpError('the connection closed before the command finished')
  } finally {
    // Ignore the extra error that a WebSocket emits if it is terminated during its handshake.
    socket.on('error', () => undefined).terminate()
  }
}
