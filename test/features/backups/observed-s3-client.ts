/**
 * `node observed-s3-client.ts URL KEYS BACKUP` stores a backup in a bucket. It prints the files and AWS variables that
 * the S3 client read, and the addresses that the client connected to. Only connections to 127.0.0.1 are allowed. This
 * runs as a separate process, because Node's functions must be wrapped before the client is loaded.
 */
import fs from 'node:fs'
import promises from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { Socket } from 'node:net'

const files: string[] = []
const variables = new Set<string>()
const peers = new Set<string>()

function observe<K extends string>(module: Record<K, (...words: never[]) => unknown>, name: K): void {
  const real = module[name]
  module[name] = (...words) => {
    files.push(String(words[0]))
    return real(...words)
  }
}
for (const name of ['readFile', 'open'] as const) observe(promises, name)
for (const name of ['readFile', 'readFileSync', 'open', 'openSync'] as const) observe(fs, name)
syncBuiltinESMExports()

const { connect } = Socket.prototype
Socket.prototype.connect = function (this: Socket, ...words: unknown[]): Socket {
  const [{ host, port }] = [words[0]].flat() as [{ host: string; port: number }]
  peers.add(`${host}:${port}`)
  if (host !== '127.0.0.1') throw new Error('nothing may leave this machine')
  return Reflect.apply(connect, this, words)
}

const env = process.env
process.env = new Proxy(env, {
  get(all, name) {
    if (String(name).startsWith('AWS_')) variables.add(String(name))
    return Reflect.get(all, name)
  },
})

const [, , address = '', keys = '', path = ''] = process.argv
const { s3Location } = await import('./destination-at.ts')
const { checkBackup } = await import('../../../src/features/backups/backup-file.ts')
const s3 = s3Location(address, keys)
await s3.put(await checkBackup(path), path)
const { length: kept } = await s3.list()
fs.rmSync(keys)
const refusal = await s3.list().catch(String)
process.stdout.write(JSON.stringify({ kept, refusal, files, variables: [...variables], peers: [...peers] }))
