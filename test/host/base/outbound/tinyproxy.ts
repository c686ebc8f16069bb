/** Runs the real tinyproxy on loopback for the duration of a test. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect, createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, onTestFinished } from 'vitest'
import { freePort, listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import { testDirectory } from '../../../directories.ts'

/** The source address of the proxy's connections. Test servers use it to detect that a request was proxied. */
export const PROXY_SOURCE = '127.0.0.2'

/** Returns the proxy's URL, which contains a user name and a password. */
export async function startTinyproxy(...settings: string[]): Promise<string> {
  const port = await freePort()
  const file = join(testDirectory(), 'tinyproxy.conf')
  const lines = [
    `Port ${port}`,
    'Listen 127.0.0.1',
    `Bind ${PROXY_SOURCE}`,
    'BasicAuth shop hunter2',
    ...settings,
  ]
  writeFileSync(file, `${lines.join('\n')}\n`)
  const proxy = execa('tinyproxy', ['-d', '-c', file], { reject: false, stdio: 'ignore' })
  onTestFinished(() => void proxy.kill('SIGKILL'))
  await expect.poll(() => once(connect(port, '127.0.0.1').end().resume(), 'connect')).toEqual([])
  return `http://shop:hunter2@127.0.0.1:${port}`
}

export async function listen(server: Server): Promise<number> {
  const port = await listenOnLoopback(server)
  onTestFinished(() => void server.close())
  return port
}

/** Returns a port that forwards the proxy's connections to `port`, and never responds to a direct connection. */
export const behindFirewall = (port: number): Promise<number> =>
  listen(
    createServer((client) => {
      client.on('error', () => undefined).resume()
      if (client.remoteAddress !== PROXY_SOURCE) return
      client.pipe(connect(port, '127.0.0.1').on('error', () => client.destroy())).pipe(client)
    }),
  )
