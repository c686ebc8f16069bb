/** Servers and programs that fail in a chosen way, for tests of the distribution's fallbacks. */

import { once } from 'node:events'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import type { RequestListener } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, onTestFinished, vi } from 'vitest'
import { createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import { digest } from '../../../src/core/base/ids.ts'
import type { HostProblem } from '../../../src/core/base/problem.ts'
import { readStartTime } from '../../../src/host/base/processes.ts'
import {
  type ClientCredentials,
  connectKubernetes,
  type KubernetesApi,
} from '../../../src/host/distribution/kubernetes/api.ts'
import type { ReconcilerHandle } from '../../../src/host/distribution/reconciler/backend.ts'
import { observedStateFromDisk } from '../../../src/host/distribution/reconciler/reported-state.ts'
import { putFile } from '../../directories.ts'
import { eventually } from '../../eventually.ts'

export const ADDRESSES = ['127.0.0.1', '127.0.0.2', '127.0.0.3'] as const

const authority = await createAuthority('cluster')
const { crt, key } = await sign(authority, {
  commonName: 'server',
  hosts: ADDRESSES,
  uses: ['server', 'client'],
})
export const CREDENTIALS: ClientCredentials = { ca: authority.crt, cert: crt, key }

export interface ApiServer {
  readonly url: string
  readonly api: KubernetesApi
  /** The method and path of each request so far, without the query. */
  readonly requests: string[]
  kubeconfig(): Promise<string>
}

/** Starts an HTTPS server on loopback for the running test. */
export async function apiServer(
  listener: RequestListener,
  port = 0,
  host: string = ADDRESSES[0],
): Promise<ApiServer> {
  const requests: string[] = []
  const server = createServer({ cert: crt, key })
  server.on('request', (request) => requests.push(routeOf(request))).on('request', listener)
  await once(server.listen(port, host), 'listening')
  const url = `https://${host}:${(server.address() as AddressInfo).port}`
  const api = connectKubernetes(url, CREDENTIALS)
  onTestFinished(() => {
    api.close()
    server.close().closeAllConnections()
  })

  const cluster = { server: url, 'certificate-authority-data': btoa(authority.crt) }
  const user = { 'client-certificate-data': btoa(crt), 'client-key-data': btoa(key) }
  const kubeconfig = async () => JSON.stringify({ clusters: [{ cluster }], users: [{ user }] })
  return { url, api, requests, kubeconfig }
}

const routeOf = ({ method, url = '' }: Parameters<RequestListener>[0]): string =>
  `${method} ${url.split('?')[0]}`

/** Maps routes such as `GET /version` to a JSON body or an HTTP status. A test may change the map at any time. */
export type Routes = Record<string, object | number>

/** Answers with the routes, and with HTTP 404 otherwise. */
export const answering =
  (routes: Routes): RequestListener =>
  (request, response) => {
    const answer = routes[routeOf(request)] ?? 404
    if (typeof answer === 'number') response.writeHead(answer).end('{}')
    else response.end(JSON.stringify(answer))
  }

export const putScript = (path: string, script: string): string =>
  putFile(path, `#!/bin/sh\n${script}\n`, 0o755)

export const linesOf = (path: string): string[] =>
  existsSync(path) ? readFileSync(path, 'utf8').trimEnd().split('\n') : []

export function stubPath(path: string): void {
  vi.stubEnv('PATH', path)
  onTestFinished(() => void vi.unstubAllEnvs())
}

/** A script that never answers. Use it with {@link afterTimeout}. */
export const HANGS = ': >"$0.hangs"; exec sleep 600'

/** Calls `run`, waits until the script at `path` hangs, and then lets `timeoutMs` pass on a fake clock. */
export async function afterTimeout<T>(path: string, timeoutMs: number, run: () => Promise<T>): Promise<T> {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'], fakeNodeBuiltins: true })
  try {
    const result = run()
    result.catch(() => undefined)
    await vi.waitUntil(() => existsSync(`${path}.hangs`), { timeout: 120_000, interval: 5 })
    await vi.advanceTimersByTimeAsync(timeoutMs)
    return await result
  } finally {
    vi.useRealTimers()
  }
}

/** Waits until the process has exited, even if nobody has collected its exit status yet. */
export const untilExited = (pid: number): Promise<void> =>
  eventually(() => expect(readStartTime(pid)).toBeNull())

export const BACKUP = digest('b7'.repeat(32))

/** Unpacks a backup for a restore. The distribution's state directory must be a child of `root`. */
export function openBackup(root: string, secrets: object = {}): void {
  mkdirSync(join(root, 'state'), { recursive: true })
  putFile(join(root, 'backups/open', BACKUP, 'snapshot'), 'backup')
  putFile(join(root, 'backups/open', BACKUP, 'secrets.json'), JSON.stringify(secrets))
}

/** A reconciler whose desired state never changes, and which records what a backend reports. */
export function reconcilerFor(order: ReconcilerHandle['loop']['spec']) {
  const events: string[] = []
  const problems: HostProblem[] = []
  const loop: ReconcilerHandle['loop'] = {
    spec: order,
    throwIfSuperseded: () => undefined,
    addProblem: (problem) => void (problem && problems.push(problem)),
    wake: () => undefined,
    stopped: new AbortController().signal,
  }
  const facts = observedStateFromDisk({ readData: () => ({ isPresent: false, hasLog: false, marker: null }) })
  const reconciler: ReconcilerHandle = {
    loop,
    owner: { onExit: () => undefined, log: () => undefined },
    observedState: () => ({ ...facts, problems }),
    logEvent: (event) => void events.push(event),
    stopService: async () => undefined,
  }
  return { ...reconciler, events, problems }
}

/** Matches a DatastoreError with this code, whose message contains the text. */
export const problem = (code: string, text = ''): object => ({
  problem: { code, message: expect.stringContaining(text) },
})
