/** Sends GET requests to the daemon's API over its Unix socket, without using muster's client code. */
import { request } from 'node:http'

/** Returns the parsed JSON response. Throws on a timeout, or on any status other than 200. */
export async function getJson(socketPath: string, path: string, timeoutMs = 2_000): Promise<unknown> {
  return JSON.parse(await getText(socketPath, path, timeoutMs))
}

/** Has a longer timeout than `getJson`, because it is used only on running daemons. */
export function getText(socketPath: string, path: string, timeoutMs = 60_000): Promise<string> {
  return new Promise((resolve, reject) => {
    const call = request({ socketPath, path, timeout: timeoutMs, agent: false }, (answer) => {
      const parts: Buffer[] = []
      answer.on('data', (part: Buffer) => parts.push(part))
      answer.on('error', reject)
      answer.on('end', () => {
        const text = Buffer.concat(parts).toString()
        if (answer.statusCode !== 200) {
          reject(new Error(`GET ${path}: ${answer.statusCode} ${text}`))
          return
        }
        resolve(text)
      })
    })
    call.on('timeout', () => call.destroy(new Error(`GET ${path}: no answer within ${timeoutMs} ms`)))
    call.on('error', reject)
    call.end()
  })
}
