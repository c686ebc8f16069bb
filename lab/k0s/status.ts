/** `k0s status`, and the socket that it reads. */
import { mkdirSync, rmSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { dirname } from 'node:path'
import { Fatal } from '../kubernetes/log.ts'
import type { K0sFlags } from './command-line.ts'
import { varsOf } from './settings.ts'

export async function serveStatus(socket: string, status: object): Promise<void> {
  mkdirSync(dirname(socket), { recursive: true })
  rmSync(socket, { force: true })
  const server = createServer((_request, response) => {
    response.setHeader('content-type', 'application/json')
    response.end(JSON.stringify({ Pid: process.pid, SingleNode: false, ...status }))
  })
  await new Promise<void>((resolve) => server.listen(socket, resolve))
}

function askStatus(socketPath: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const outgoing = request({ socketPath, path: '/status' }, (incoming) => {
      const chunks: Buffer[] = []
      incoming.on('data', (chunk: Buffer) => chunks.push(chunk))
      incoming.on('end', () => resolve(Buffer.concat(chunks).toString('utf8')))
    })
    outgoing.on('error', () => reject(new Fatal('k0s not running')))
    outgoing.end()
  })
}

/** Fails if no k0s runs here. */
export const requireRunning = async (socket: string): Promise<void> => void (await askStatus(socket))

export async function showStatus(flags: K0sFlags): Promise<void> {
  const text = await askStatus(varsOf(flags).socket)
  const status: unknown = JSON.parse(text)
  process.stdout.write(`${JSON.stringify(status, null, flags.text('out') === 'json' ? 3 : 0)}\n`)
}
