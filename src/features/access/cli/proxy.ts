/**
 * Runs the background proxy through which Kubernetes tools reach a remote API server. The credential plugin starts it
 * on demand. The proxy only copies TLS traffic, so other users of this computer gain no credentials from it.
 */
import { hash } from 'node:crypto'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { CliError } from '../../../cli/framework/errors.ts'
import { joinSockets } from '../../../host/api/tunnel.ts'
import { selfCommandLine } from '../../../host/base/self-command-line.ts'
import { startProgram } from '../../../host/base/start-program.ts'

export const PROXY_PORT = 17_948
/** How long the local Kubernetes API proxy stays up when idle, so that consecutive kubectl commands can reuse it. */
const IDLE_TIMEOUT_SECONDS = 20
const REGISTER_TIMEOUT_MS = 5_000
const POLL_INTERVAL_MS = 50

/**
 * Returns the loopback IP of a cluster's local proxy, derived from a hash of the cluster's name. Proxies differ by IP
 * instead of by port, because there are too few ports to avoid hash collisions among 200 clusters.
 */
export function proxyHost(contextsFile: string, cluster: string): string {
  const bytes = hash('sha256', `${contextsFile}\0${cluster}`, 'buffer').subarray(0, 3)
  return `127.${bytes.map((byte) => 1 + (byte % 254)).join('.')}`
}

/**
 * Runs the proxy until no connection is open and the Kubernetes tools that use it (such as k9s) have exited. An idle
 * tool could not restart the proxy, because it calls muster again only when its certificate expires.
 */
export async function runProxy(host: string, openTunnel: () => Promise<Socket>): Promise<void> {
  const toolPids = new Set<string>()
  let connectionCount = 0
  let idleSeconds = 0

  const server = createServer((localSocket) => {
    connectionCount += 1
    idleSeconds = 0
    localSocket
      .on('error', () => undefined)
      .once('close', () => {
        connectionCount -= 1
      })

    localSocket.once('data', (firstChunk) => {
      const pid = /^register (\d{1,10})\n$/.exec(firstChunk.toString())?.[1]
      if (pid === undefined) {
        localSocket.pause().unshift(firstChunk)
        openTunnel().then(
          (remoteSocket) => joinSockets(localSocket, remoteSocket),
          () => localSocket.destroy(),
        )
      } else {
        toolPids.add(pid)
        localSocket.end(`muster ${process.pid}\n`)
      }
    })
  })
  await once(server.listen(PROXY_PORT, host), 'listening')

  while (idleSeconds < IDLE_TIMEOUT_SECONDS) {
    await sleep(1_000)
    for (const pid of toolPids) if (!existsSync(`/proc/${pid}`)) toolPids.delete(pid)
    idleSeconds = connectionCount + toolPids.size > 0 ? 0 : idleSeconds + 1
  }
  server.close()
}

/**
 * Asks the local Kubernetes API proxy to stay up until the process `toolPid` (such as kubectl) exits.
 * @returns the proxy's PID, or null if no proxy responds
 */
export async function registerWithProxy(host: string, toolPid: number): Promise<number | null> {
  const socket = connect({ host, port: PROXY_PORT, signal: AbortSignal.timeout(REGISTER_TIMEOUT_MS) })
  socket.write(`register ${toolPid}\n`)
  return Number(/^muster (\d+)\n$/.exec(await text(socket).catch(() => ''))?.[1]) || null
}

/** Starts the proxy unless it is running, and registers the tool that called the credential plugin. */
export async function ensureProxy(host: string, cluster: string): Promise<void> {
  const toolPid = process.ppid
  if ((await registerWithProxy(host, toolPid)) !== null) return

  const commandLine = [...selfCommandLine(), '--cluster', cluster, 'api-proxy', host]
  const [binary = '', ...args] = commandLine
  const child = startProgram(binary, args, { detached: true, stdio: ['ignore', 'ignore', 'ignore'] })
  child.unref()

  // Poll until a proxy answers. If our proxy process exits, poll once more: it may have lost the port to a proxy that
  // another command started at the same time.
  for (let isRunning = true; isRunning; await sleep(POLL_INTERVAL_MS)) {
    isRunning = child.exit() === null
    if ((await registerWithProxy(host, toolPid)) !== null) return
  }

  throw new CliError(
    'MUSTER_E_REFUSED',
    `cannot start the local proxy at ${host}:${PROXY_PORT}`,
    `check with \`ss -ltnp\` whether another program uses port ${PROXY_PORT}`,
  )
}
