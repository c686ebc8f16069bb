/**
 * The agent's load balancer listens on a local port, and forwards each connection to the first server that accepts it.
 * It tracks the cluster's server list, and persists that list across restarts.
 */
import { readFileSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import * as z from 'zod'
import { Fatal, log } from '../kubernetes/log.ts'
import { writePrivate } from './authorities.ts'

const Remembered = z.object({ ServerURL: z.string(), ServerAddresses: z.array(z.string()) })

export class LoadBalancer {
  readonly #file: string
  readonly #url: string
  readonly #first: string
  #servers: readonly string[]

  /** @param url the server in the agent's flags */
  constructor(dataDirectory: string, url: string) {
    this.#file = join(dataDirectory, 'agent/etc/k3s-agent-load-balancer.json')
    this.#url = url
    const { hostname, port } = new URL(url)
    this.#first = `${hostname}:${port === '' ? '443' : port}`
    this.#servers = this.#remembered()
    this.#remember()
  }

  async listen(port: number): Promise<void> {
    const server = createServer((socket) => void this.#serve(socket))
    await new Promise<void>((resolve, reject) => {
      server.once('error', () =>
        reject(
          new Fatal(
            `Error starting load balancer: listen tcp 127.0.0.1:${port}: bind: address already in use`,
          ),
        ),
      )
      server.listen(port, '127.0.0.1', resolve)
    })
    log(
      'info',
      `Running load balancer k3s-agent-load-balancer 127.0.0.1:${port} -> [${this.#servers.join(' ')}]`,
    )
  }

  update(servers: readonly string[]): void {
    if (servers.length === 0 || servers.join() === this.#servers.join()) return
    this.#servers = servers
    log('info', `Updated load balancer k3s-agent-load-balancer server addresses -> [${servers.join(' ')}]`)
    this.#remember()
  }

  async #serve(incoming: Socket): Promise<void> {
    incoming.on('error', () => incoming.destroy())
    for (const server of [...this.#servers, this.#first]) {
      const outgoing = await dial(server)
      if (outgoing === null) continue
      outgoing.on('error', () => incoming.destroy())
      incoming.on('close', () => outgoing.destroy())
      outgoing.on('close', () => incoming.destroy())
      incoming.pipe(outgoing).pipe(incoming)
      return
    }
    incoming.destroy()
  }

  /** Like k3s, this ignores a file that is missing, or that a power cut has left empty. */
  #remembered(): readonly string[] {
    try {
      const known = Remembered.parse(JSON.parse(readFileSync(this.#file, 'utf8')))
      return known.ServerURL === this.#url ? known.ServerAddresses : [this.#first]
    } catch {
      return [this.#first]
    }
  }

  #remember(): void {
    writePrivate(this.#file, JSON.stringify({ ServerURL: this.#url, ServerAddresses: this.#servers }))
  }
}

const DIAL_MS = 2_000

function dial(server: string): Promise<Socket | null> {
  const [, host = '', port = ''] = /^(.*):(\d+)$/.exec(server) ?? []
  return new Promise((resolve) => {
    const socket = connect({ host: host.replace(/^\[|\]$/g, ''), port: Number(port) })
    const timer = setTimeout(() => give(null), DIAL_MS)
    const give = (result: Socket | null): void => {
      clearTimeout(timer)
      if (result === null) socket.destroy()
      resolve(result)
    }
    socket.once('connect', () => give(socket))
    socket.once('error', () => give(null))
  })
}
