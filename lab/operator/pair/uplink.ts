/** Connects this process to the remote API of a lab machine, through a loopback port that can fail on demand. */
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream'
import { listenOnLoopback } from '../../machines/free-port.ts'
import type { LabHost } from '../../machines/host.ts'
import { until } from '../../machines/until.ts'

/** Runs on the machine. A Unix socket crosses the boundary of its network namespace. */
const BRIDGE = `net.createServer((client) =>
  stream.pipeline(client, net.connect({ host: '127.0.0.1', port: 7948, noDelay: true }), client, () => {}),
).listen(process.argv[1])`

/** @param admits decides whether to accept each connection. The CLI opens one connection per request. */
export async function openUplink(
  host: LabHost,
  name: string,
  admits: () => boolean,
): Promise<{ readonly address: string } & Disposable> {
  host.spawn([process.execPath, '-e', BRIDGE, `/run/${name}.sock`])
  const path = join(dirname(host.access.socket()), `${name}.sock`)
  // The socket file exists before the bridge listens, so only a connection proves that the bridge is ready.
  await until(`the bridge on ${host.name}`, async () => {
    const probe = connect(path)
    await once(probe, 'connect')
    return probe.destroy()
  })
  const server = createServer({ noDelay: true }, (client) => {
    if (admits()) pipeline(client, connect(path), client, () => undefined)
    else client.destroy()
  })
  const port = await listenOnLoopback(server)
  return {
    address: `127.0.0.1:${port}`,
    [Symbol.dispose]: () => void server.close(),
  }
}
