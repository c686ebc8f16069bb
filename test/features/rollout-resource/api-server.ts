/** Serves the lab's fake Kubernetes API over real TLS, with an in-memory datastore. */
import './as-fake.ts'
import { once } from 'node:events'
import { createServer, type Server } from 'node:https'
import type { AddressInfo } from 'node:net'
import { stringify } from 'yaml'
import { ADMIN, certified } from '../../../lab/kubernetes/access.ts'
import type { EtcdChange, EtcdEntry } from '../../../lab/kubernetes/etcd-gateway.ts'
import { call, type HttpsReply } from '../../../lab/kubernetes/https-client.ts'
import { serveKubernetes } from '../../../lab/kubernetes/kube-api.ts'
import { NODES, type ObjectStore, Objects } from '../../../lab/kubernetes/objects.ts'
import { type CertKeyPair, createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import { respond } from '../../../lab/kubernetes/response.ts'

/** An in-memory object store with revisions and a change history. */
class MemoryStore implements ObjectStore {
  readonly #entries = new Map<string, EtcdEntry & { readonly created: string }>()
  #changes: EtcdChange[] = []
  #revision = 1
  #forgotten = 0
  #wake = Promise.withResolvers<void>()

  async get(key: string): Promise<EtcdEntry | null> {
    return this.#entries.get(key) ?? null
  }

  async listed(prefix: string): Promise<{ entries: EtcdEntry[]; revision: string }> {
    const entries = [...this.#entries.values()].filter(({ key }) => key.startsWith(prefix))
    return { entries, revision: String(this.#revision) }
  }

  async list(prefix: string): Promise<EtcdEntry[]> {
    return (await this.listed(prefix)).entries
  }

  async putIf(key: string, value: string, revision: string): Promise<string | null> {
    const old = this.#entries.get(key)
    if ((old?.revision ?? '0') !== revision) return null
    const next = String(++this.#revision)
    this.#entries.set(key, { key, value, revision: next, created: old?.created ?? next })
    this.#tell({ key, value, revision: next, kind: old ? 'changed' : 'created', before: old?.value ?? null })
    return next
  }

  async deleteIf(key: string, revision: string): Promise<boolean> {
    const old = this.#entries.get(key)
    if (old?.revision !== revision) return false
    this.#entries.delete(key)
    this.#tell({ key, value: '', revision: String(++this.#revision), kind: 'deleted', before: old.value })
    return true
  }

  async *watch(
    prefix: string,
    after: string,
    signal: AbortSignal,
  ): AsyncGenerator<EtcdChange, 'compacted' | 'ended', undefined> {
    const left = new Promise<void>((resolve) => signal.addEventListener('abort', () => resolve()))
    for (let seen = Number(after); !signal.aborted;) {
      if (seen < this.#forgotten) return 'compacted'
      const next = this.#changes.find(({ revision }) => Number(revision) > seen)
      if (next === undefined) await Promise.race([this.#wake.promise, left])
      else {
        seen = Number(next.revision)
        if (next.key.startsWith(prefix)) yield next
      }
    }
    return 'ended'
  }

  /** Compacts the history as etcd does, so that older watches must list again. */
  compact(): void {
    this.#changes = []
    this.#forgotten = this.#revision
  }

  #tell(change: EtcdChange): void {
    this.#changes.push(change)
    this.#wake.resolve()
    this.#wake = Promise.withResolvers()
  }
}

export class ApiServerFake {
  readonly store = new MemoryStore()
  /** Called before each request is handled. */
  beforeRequest = async (_method: string, _path: string): Promise<void> => undefined
  readonly #server: Server
  readonly #watches = new Set<{ destroy(): unknown }>()
  readonly #ca: CertKeyPair
  readonly #admin: CertKeyPair

  private constructor(ca: CertKeyPair, serving: CertKeyPair, admin: CertKeyPair) {
    this.#ca = ca
    this.#admin = admin
    const objects = new Objects(this.store)
    const state = {
      stages: { injected: { promotes: true, finishes: true, stages: {}, api: { refuse: [], slowMs: 0 } } },
      etcd: this.store,
      objects,
      port: 0,
      version: 'v1.33.10+k3s1',
      isApiUp: true,
      deleteNode: (name: string) => objects.delete(NODES, '', name),
    }
    const options = { cert: serving.crt, key: serving.key, ca: ca.crt, requestCert: true }
    this.#server = createServer({ ...options, rejectUnauthorized: false }, async (request, response) => {
      let body = ''
      for await (const chunk of request) body += String(chunk)
      const { pathname: path, searchParams } = new URL(request.url ?? '/', 'https://server')
      if (searchParams.has('watch'))
        this.#watches.add(response.on('close', () => this.#watches.delete(response)))
      await this.beforeRequest(request.method ?? '', path)
      await respond(response, await serveKubernetes(state, certified(request), request, path, body))
    })
  }

  static async start(): Promise<ApiServerFake> {
    const ca = await createAuthority('k3s-server-ca')
    const serving = await sign(ca, { commonName: 'k3s', hosts: ['127.0.0.1'], uses: ['server'] })
    const admin = await sign(ca, { commonName: 'system:admin', organization: ADMIN, uses: ['client'] })
    const api = new ApiServerFake(ca, serving, admin)
    api.#server.listen(0, '127.0.0.1')
    await once(api.#server, 'listening')
    return api
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#server.closeAllConnections()
    this.#server.close()
    await once(this.#server, 'close')
  }

  get #url(): string {
    return `https://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  kubeconfig(): string {
    const base64 = (text: string): string => Buffer.from(text).toString('base64')
    const cluster = { server: this.#url, 'certificate-authority-data': base64(this.#ca.crt) }
    const user = {
      'client-certificate-data': base64(this.#admin.crt),
      'client-key-data': base64(this.#admin.key),
    }
    return stringify({ clusters: [{ name: 'own', cluster }], users: [{ name: 'admin', user }] })
  }

  /** Sends a request as the cluster administrator. */
  request(method: string, path: string, body?: object): Promise<HttpsReply> {
    return call(`${this.#url}${path}`, {
      method,
      ca: this.#ca.crt,
      cert: this.#admin,
      headers: { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' },
      ...(body === undefined ? {} : { body: JSON.stringify(body) }),
    })
  }

  /** Drops the connections of all watches. Other requests that happen to be in flight still complete. */
  breakWatches(): void {
    for (const watch of this.#watches) watch.destroy()
  }
}
