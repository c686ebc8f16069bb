/** Runs the real Distribution registry with a password. */
import { spawn } from 'node:child_process'
import { closeSync, mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { createAuthority, sign } from '../kubernetes/pki.ts'
import { freePort } from './free-port.ts'
import { until } from './until.ts'

export const USERNAME = 'robot'
export const PASSWORD = 'sesame'
export const CREDENTIALS = `${USERNAME}:${PASSWORD}`
/** The registry accepts only bcrypt hashes. */
export const HTPASSWD = 'robot:$2b$04$lnyJxHhHWqrC6y7PEv6mKOs25kcO9UoNH7SXmSzrh7eN0LTJICdna\n'

export const registryConfig = (storage: string, htpasswd: string, http: object): string =>
  stringify({
    version: 0.1,
    storage: { filesystem: { rootdirectory: storage } },
    auth: { htpasswd: { realm: 'lab', path: htpasswd } },
    http,
  })

export interface LocalRegistry extends Disposable {
  readonly port: number
  readonly host: string
  readonly caFile: string
  /** The options with which `skopeo copy` can push. */
  readonly pushOptions: readonly string[]
  log(): string
}

/** Starts a registry with TLS on loopback. @param aliases further addresses for its certificate */
export async function startLocalRegistry(
  directory: string,
  aliases: readonly string[] = [],
): Promise<LocalRegistry> {
  const at = (name: string): string => join(directory, name)
  const authority = await createAuthority('registry')
  const { crt, key } = await sign(authority, {
    commonName: 'registry',
    hosts: ['127.0.0.1', ...aliases],
    uses: ['server'],
  })
  const port = await freePort()
  const host = `127.0.0.1:${port}`
  const config = registryConfig(at('storage'), at('htpasswd'), {
    addr: host,
    tls: { certificate: at('crt'), key: at('key') },
  })
  mkdirSync(at('trusted'), { recursive: true })
  const files = { 'trusted/ca.crt': authority.crt, crt, key, htpasswd: HTPASSWD, 'config.yml': config }
  for (const [name, text] of Object.entries(files)) writeFileSync(at(name), text)
  const output = openSync(at('log'), 'w')
  const server = spawn('docker-registry', ['serve', at('config.yml')], { stdio: ['ignore', output, output] })
  closeSync(output)
  const log = (): string => readFileSync(at('log'), 'utf8')
  await until('the registry listens', () => log().includes('listening on'))
  return {
    port,
    host,
    caFile: at('trusted/ca.crt'),
    pushOptions: ['--dest-creds', CREDENTIALS, '--dest-cert-dir', at('trusted')],
    log,
    [Symbol.dispose]: () => void server.kill(),
  }
}
