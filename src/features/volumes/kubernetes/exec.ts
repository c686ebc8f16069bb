/**
 * Runs a command in a container, as `kubectl exec` does. Node's WebSocket takes no client certificate, and this side
 * sends nothing, so it reads the frames itself.
 */
import { randomBytes } from 'node:crypto'
import { get } from 'node:https'
import { addAbortSignal, type Duplex } from 'node:stream'
import * as z from 'zod'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { parseKubeconfig } from '../../../host/distribution/control-plane.ts'
import { pathOf } from '../../../host/distribution/kubernetes/objects.ts'
import { COMMAND } from '../core/policy.ts'
import { VolumeError } from '../errors.ts'

export interface Container {
  readonly namespace: string
  /** Of the pod. */
  readonly name: string
  readonly container: string
}

const COMMAND_MS = 3_600_000
/** A message's first byte. */
const STATUS_CHANNEL = 3
const BINARY = 2
/** Kubernetes sends 32 KiB at a time. */
const FRAME_BYTES_MAX = 1024 ** 2
const statusSchema = z.object({ status: z.string(), message: z.string().default('') })

/** Its output is dropped: it may hold the app's data or passwords, and the status is no place for those. */
export async function execInContainer(
  kubeconfig: string,
  target: Container,
  command: string,
  ended: AbortSignal,
): Promise<void> {
  const { server, credentials } = parseKubeconfig(kubeconfig)
  const signal = AbortSignal.any([ended, AbortSignal.timeout(COMMAND_MS)])
  const query = new URLSearchParams({ container: target.container, stderr: 'true' })
  for (const word of ['sh', '-c', command]) query.append('command', word)
  const headers = {
    connection: 'Upgrade',
    upgrade: 'websocket',
    'sec-websocket-version': '13',
    'sec-websocket-key': randomBytes(16).toString('base64'),
    'sec-websocket-protocol': 'v4.channel.k8s.io',
  }
  const failed = (why: string) =>
    new VolumeError(
      `its dump command failed in ${target.name}: ${why}`,
      `try the command of ${COMMAND} with \`kubectl exec\`, which shows its output`,
    )
  const socket = await new Promise<Duplex>((resolve, reject) => {
    get(`${server}${pathOf('/api/v1', 'pods', target)}/exec?${query}`, {
      ...credentials,
      headers,
      signal,
      agent: false,
    })
      .on('upgrade', (_, upgraded, head) => {
        upgraded.unshift(head)
        resolve(upgraded)
      })
      .on('response', (response) =>
        reject(failed(`Kubernetes answers with status ${response.resume().statusCode}`)),
      )
      .on('error', reject)
  })
  for await (const message of binaryFrames(addAbortSignal(signal, socket))) {
    const end =
      message[0] === STATUS_CHANNEL
        ? statusSchema.safeParse(jsonOrNull(message.toString('utf8', 1))).data
        : undefined
    if (end?.status === 'Success') return
    // The message quotes the command.
    if (end !== undefined)
      throw failed(/exit code:? \d+/.exec(end.message)?.[0] ?? 'it could not be started with sh')
  }
  throw failed('the connection ended first')
}

/** RFC 6455, section 5.2. A server masks nothing. */
async function* binaryFrames(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let rest = Buffer.alloc(0)
  for await (const chunk of chunks) {
    rest = Buffer.concat([rest, chunk])
    if (rest.length > FRAME_BYTES_MAX) throw new Error('Kubernetes sends a frame that is too long')
    while (rest.length >= 2) {
      const short = rest.readUInt8(1)
      const start = short < 126 ? 2 : short === 126 ? 4 : 10
      if (rest.length < start) break
      const end = start + (short < 126 ? short : short === 126 ? rest.readUInt16BE(2) : rest.readUIntBE(4, 6))
      if (rest.length < end) break
      if ((rest.readUInt8(0) & 0x0f) === BINARY) yield rest.subarray(start, end)
      rest = rest.subarray(end)
    }
  }
}
