/** A client of etcd's HTTP/JSON gateway. Shares no code with muster's own. */
import { createWriteStream } from 'node:fs'
import { Agent, request } from 'node:https'
import { createInterface } from 'node:readline'
import * as z from 'zod'
import { call } from './https-client.ts'
import type { CertKeyPair } from './pki.ts'

/** An error with etcd's message, such as `etcdserver: too many learner members in cluster`. */
export class EtcdGatewayError extends Error {
  override readonly name = 'EtcdGatewayError'
}

export interface GatewayMember {
  readonly ID: string
  /** Empty until the member has started. */
  readonly name: string
  readonly peerURLs: readonly string[]
  readonly clientURLs: readonly string[]
  readonly isLearner: boolean
}

export interface EtcdEntry {
  readonly key: string
  readonly value: string
  /** The revision of the last change, in decimal. */
  readonly revision: string
}

export interface EtcdChange extends EtcdEntry {
  readonly kind: 'created' | 'changed' | 'deleted'
  /** The previous value, or null if the key is new. */
  readonly before: string | null
}

/** Asks the endpoints in turn until one answers. */
export class EtcdGatewayClient {
  readonly #endpoints: readonly string[]
  readonly #ca: string
  readonly #cert: CertKeyPair
  readonly #agent: Agent

  constructor(endpoints: readonly string[], ca: string, cert: CertKeyPair) {
    this.#endpoints = endpoints
    this.#ca = ca
    this.#cert = cert
    this.#agent = new Agent({ keepAlive: true, maxFreeSockets: 4, ca, cert: cert.crt, key: cert.key })
  }

  close(): void {
    this.#agent.destroy()
  }

  async status(): Promise<z.infer<typeof Status>> {
    return Status.parse(await this.#ask('/v3/maintenance/status', {}))
  }

  async members(): Promise<GatewayMember[]> {
    return Members.parse(await this.#ask('/v3/cluster/member/list', {})).members
  }

  async addLearner(peerUrl: string): Promise<void> {
    await this.#ask('/v3/cluster/member/add', { peerURLs: [peerUrl], isLearner: true }, 20_000)
  }

  async promote(ID: string): Promise<void> {
    await this.#ask('/v3/cluster/member/promote', { ID }, 10_000)
  }

  async remove(ID: string): Promise<void> {
    await this.#ask('/v3/cluster/member/remove', { ID }, 20_000)
  }

  async get(key: string): Promise<EtcdEntry | null> {
    const [entry] = Range.parse(await this.#ask('/v3/kv/range', { key: to64(key) })).kvs
    return entry ?? null
  }

  async list(prefix: string): Promise<EtcdEntry[]> {
    return (await this.listed(prefix)).entries
  }

  /** Lists the entries, together with the revision of the response. */
  async listed(prefix: string): Promise<{ readonly entries: EtcdEntry[]; readonly revision: string }> {
    const { kvs, header } = Range.parse(await this.#ask('/v3/kv/range', within(prefix)))
    return { entries: kvs, revision: header.revision }
  }

  /** Yields the changes after a revision until the signal aborts, etcd exits, or the revision is compacted. */
  async *watch(
    prefix: string,
    after: string,
    signal: AbortSignal,
  ): AsyncGenerator<EtcdChange, 'compacted' | 'ended', undefined> {
    const start = String(BigInt(after) + 1n)
    const wanted = { create_request: { ...within(prefix), start_revision: start, prev_kv: true } }
    for await (const line of await this.#stream('/v3/watch', JSON.stringify(wanted), signal)) {
      const { events, compact_revision: compacted } = Watched.parse(JSON.parse(line)).result
      if (compacted !== '0') return 'compacted'
      yield* events
    }
    return 'ended'
  }

  async put(key: string, value: string, lease = '0'): Promise<void> {
    await this.#ask('/v3/kv/put', { key: to64(key), value: to64(value), lease })
  }

  /** Writes only if the key last changed at `revision` (`0` for a missing key), and returns the new revision. */
  async putIf(key: string, value: string, revision: string): Promise<string | null> {
    const put = { request_put: { key: to64(key), value: to64(value) } }
    return this.#transact(key, revision, put)
  }

  async deleteIf(key: string, revision: string): Promise<boolean> {
    const gone = { request_delete_range: { key: to64(key) } }
    return (await this.#transact(key, revision, gone)) !== null
  }

  async delete(key: string): Promise<void> {
    await this.#ask('/v3/kv/deleterange', { key: to64(key) })
  }

  async grantLease(seconds: number): Promise<string> {
    return Lease.parse(await this.#ask('/v3/lease/grant', { TTL: String(seconds) })).ID
  }

  /** @returns the size in bytes */
  async snapshot(path: string): Promise<number> {
    const lines = await this.#stream('/v3/maintenance/snapshot', '{}')
    const file = createWriteStream(path, { mode: 0o600 })
    let bytes = 0
    for await (const line of lines) {
      const { blob } = Chunk.parse(JSON.parse(line)).result
      const chunk = Buffer.from(blob, 'base64')
      bytes += chunk.length
      if (chunk.length > 0) file.write(chunk)
    }
    await new Promise<void>((resolve, reject) => {
      file.on('error', reject)
      file.end(() => resolve())
    })
    return bytes
  }

  #stream(path: string, body: string, signal?: AbortSignal): Promise<AsyncIterable<string>> {
    const [endpoint = ''] = this.#endpoints
    const options = {
      method: 'POST',
      ca: this.#ca,
      cert: this.#cert.crt,
      key: this.#cert.key,
      agent: false as const,
      ...(signal && { signal }),
    }
    return new Promise((resolve, reject) => {
      const outgoing = request(`${endpoint}${path}`, options, (incoming) =>
        resolve(createInterface({ input: incoming })),
      )
      outgoing.on('error', reject)
      outgoing.end(body)
    })
  }

  async #transact(key: string, revision: string, success: object): Promise<string | null> {
    const compare = { key: to64(key), target: 'MOD', result: 'EQUAL', mod_revision: revision }
    const answer = Transaction.parse(
      await this.#ask('/v3/kv/txn', { compare: [compare], success: [success] }),
    )
    return answer.succeeded ? answer.header.revision : null
  }

  async #ask(path: string, body: object, timeoutMs = 5_000): Promise<unknown> {
    let last: unknown = new Error('no endpoint')
    for (const endpoint of this.#endpoints) {
      try {
        const { status, text } = await call(`${endpoint}${path}`, {
          method: 'POST',
          ca: this.#ca,
          agent: this.#agent,
          body: JSON.stringify(body),
          timeoutMs,
        })
        if (status === 200) return JSON.parse(text)
        throw new EtcdGatewayError(refusalOf(status, text))
      } catch (error) {
        last = error
        if (error instanceof EtcdGatewayError) break
      }
    }
    throw last
  }
}

function refusalOf(status: number, text: string): string {
  try {
    return z.object({ message: z.string() }).parse(JSON.parse(text)).message
  } catch {
    return `HTTP status ${status}`
  }
}

const within = (prefix: string): object => ({
  key: to64(prefix),
  range_end: to64(prefix.slice(0, -1) + String.fromCharCode(prefix.charCodeAt(prefix.length - 1) + 1)),
})

const to64 = (text: string): string => Buffer.from(text).toString('base64')
const Text64 = z.base64().transform((text) => Buffer.from(text, 'base64').toString('utf8'))

const Status = z.object({
  header: z.object({ member_id: z.string(), cluster_id: z.string() }),
  leader: z.string().default('0'),
  isLearner: z.boolean().default(false),
  raftAppliedIndex: z.string().default('0'),
  errors: z.array(z.string()).default([]),
})

const Members = z.object({
  members: z
    .array(
      z.object({
        ID: z.string(),
        name: z.string().default(''),
        peerURLs: z.array(z.string()).default([]),
        clientURLs: z.array(z.string()).default([]),
        isLearner: z.boolean().default(false),
      }),
    )
    .default([]),
})

const Range = z.object({
  header: z.object({ revision: z.string() }),
  kvs: z
    .array(
      z
        .object({ key: Text64, value: Text64.default(''), mod_revision: z.string() })
        .transform(({ key, value, mod_revision }): EtcdEntry => ({ key, value, revision: mod_revision })),
    )
    .default([]),
})

const Watched = z.object({
  result: z.object({
    compact_revision: z.string().default('0'),
    events: z
      .array(
        z
          .object({
            type: z.enum(['PUT', 'DELETE']).default('PUT'),
            kv: z.object({
              key: Text64,
              value: Text64.default(''),
              create_revision: z.string().default('0'),
              mod_revision: z.string(),
            }),
            prev_kv: z.object({ value: Text64 }).optional(),
          })
          .transform(({ type, kv, prev_kv: before }): EtcdChange => {
            const isNew = kv.create_revision === kv.mod_revision
            return {
              kind: type === 'DELETE' ? 'deleted' : isNew ? 'created' : 'changed',
              key: kv.key,
              value: kv.value,
              revision: kv.mod_revision,
              before: before?.value ?? null,
            }
          }),
      )
      .default([]),
  }),
})

const Transaction = z.object({
  header: z.object({ revision: z.string() }),
  succeeded: z.boolean().default(false),
})

const Lease = z.object({ ID: z.string() })
const Chunk = z.object({ result: z.object({ blob: z.string().default('') }) })
