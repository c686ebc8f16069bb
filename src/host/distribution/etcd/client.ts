/**
 * A client of etcd's gRPC API (rpc.proto): the etcd within k3s has no HTTP/JSON gateway, and etcdctl would be
 * a process for each poll.
 */
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  type OutgoingHttpHeaders,
} from 'node:http2'
import { type CallOptions, type Client, Code, ConnectError, createClient } from '@connectrpc/connect'
import { createGrpcTransport } from '@connectrpc/connect-node'
import * as z from 'zod'
import type { ClientCredentials } from '../kubernetes/api.ts'
import { CHANGE_MS, REQUEST_MS, SNAPSHOT_MS } from '../timing.ts'
import { Cluster, KV, Maintenance, type MemberAddResponse, type MemberListResponse } from './rpc_pb.ts'

export class EtcdError extends Error {
  override readonly name = 'EtcdError'
  readonly code: 'MUSTER_E_ETCD_UNREACHABLE' | 'MUSTER_E_ETCD_MALFORMED' | 'MUSTER_E_ETCD_REFUSED'

  constructor(code: EtcdError['code'], message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }
}

export interface EtcdMember {
  /** Decimal. */
  readonly id: string
  /** Empty until its etcd has started once. */
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly isLearner: boolean
}

export interface MemberList {
  /** Hexadecimal, like etcdctl's. */
  readonly clusterId: string
  readonly members: readonly EtcdMember[]
}

export interface MemberStatus {
  readonly clusterId: string
  readonly memberId: string
  readonly version: string
  readonly isLearner: boolean
  readonly hasLeader: boolean
  /** etcd refuses writes. */
  readonly isFull: boolean
  /** Commit index. */
  readonly logIndex: number
}

export interface KeyRange {
  readonly revision: number
  readonly count: number
  readonly keys: readonly string[]
  readonly values: readonly Uint8Array[]
}

/** `url` is a member's client URL. Methods throw EtcdError. A learner answers only `status`. */
export interface EtcdClient {
  /** May be stale. */
  members(url: string): Promise<MemberList>
  status(url: string): Promise<MemberStatus>
  linearizableRead(url: string): Promise<void>
  /**
   * @param prefix empty: all keys
   * @param most values to return; 0 only counts the keys
   * @param after the last key of the page before
   */
  list(url: string, prefix: string, most: number, after?: string): Promise<KeyRange>
  deleteAll(url: string, prefix: string): Promise<void>
  addLearner(url: string, peerUrl: string): Promise<MemberList>
  /** For voters only: etcd 3.4 would list a learner as a voter. */
  updatePeerUrl(url: string, id: string, peerUrl: string): Promise<void>
  /** @returns false while the learner lags behind */
  promote(url: string, id: string): Promise<boolean>
  /** Also resolves where another server was faster. */
  remove(url: string, id: string): Promise<void>
  snapshot(url: string): AsyncIterable<Uint8Array>
  close(): void
}

/** A list of a hundred members has 30 KB, a chunk of a snapshot 32 KiB. */
const MESSAGE_MAX_BYTES = 1024 * 1024

/** @param name in the servers' certificates, where that is not the address */
export function connectEtcd(credentials: ClientCredentials, name?: string): EtcdClient {
  const connections = new Map<string, MemberConnection>()
  const connectionTo = (url: string): MemberConnection => {
    const connection = connections.get(url) ?? new MemberConnection(url, credentials, name)
    connections.set(url, connection)
    return connection
  }
  const call = async <T>(
    url: string,
    ask: (connection: MemberConnection, options: CallOptions) => Promise<T>,
    timeoutMs = REQUEST_MS,
  ): Promise<T> => {
    const connection = connectionTo(url)
    try {
      return await ask(connection, { timeoutMs })
    } catch (error) {
      throw connection.failed(error)
    }
  }
  return {
    members: async (url) =>
      parseMembers(await call(url, ({ cluster }, options) => cluster.memberList({}, options))),
    async status(url) {
      const status = await call(url, ({ maintenance }, options) => maintenance.status({}, options))
      return {
        clusterId: hexOf(status.header?.clusterId),
        memberId: String(status.header?.memberId ?? 0),
        version: status.version.slice(0, 32),
        isLearner: status.isLearner,
        hasLeader: status.leader !== 0n,
        isFull: status.errors.some((text) => text.includes('NOSPACE')),
        logIndex: Number(status.raftIndex),
      }
    },
    async linearizableRead(url) {
      await call(url, ({ kv }, options) => kv.range({ key: new TextEncoder().encode('health') }, options))
    },
    async list(url, prefix, most, after) {
      const from = after === undefined ? {} : { key: new TextEncoder().encode(`${after}\0`) }
      const request = { ...rangeOf(prefix), ...from, limit: BigInt(most), countOnly: most === 0 }
      const { header, count, kvs } = await call(url, ({ kv }, options) => kv.range(request, options))
      return {
        revision: Number(header?.revision ?? 0n),
        count: Number(count),
        keys: kvs.map(({ key }) => new TextDecoder().decode(key)),
        values: kvs.map(({ value }) => value),
      }
    },
    async deleteAll(url, prefix) {
      await call(url, ({ kv }, options) => kv.deleteRange(rangeOf(prefix), options), CHANGE_MS)
    },
    async addLearner(url, peerUrl) {
      const request = { peerURLs: [peerUrl], isLearner: true }
      return parseMembers(
        await call(url, ({ cluster }, options) => cluster.memberAdd(request, options), CHANGE_MS),
      )
    },
    async updatePeerUrl(url, id, peerUrl) {
      const request = { ID: BigInt(id), peerURLs: [peerUrl] }
      await call(url, ({ cluster }, options) => cluster.memberUpdate(request, options), CHANGE_MS)
    },
    async promote(url, id) {
      const request = { ID: BigInt(id) }
      try {
        await call(url, ({ cluster }, options) => cluster.memberPromote(request, options), CHANGE_MS)
        return true
      } catch (error) {
        if (isRefusal(error, 'in sync with leader')) return false
        throw error
      }
    },
    async remove(url, id) {
      const request = { ID: BigInt(id) }
      try {
        await call(url, ({ cluster }, options) => cluster.memberRemove(request, options), CHANGE_MS)
      } catch (error) {
        if (!isRefusal(error, 'member not found')) throw error
      }
    },
    async *snapshot(url) {
      const connection = connectionTo(url)
      try {
        for await (const { blob } of connection.maintenance.snapshot({}, { timeoutMs: SNAPSHOT_MS }))
          yield blob
      } catch (error) {
        throw connection.failed(error)
      }
    },
    close() {
      for (const connection of connections.values()) connection.close()
      connections.clear()
    },
  }
}

function rangeOf(prefix: string): { readonly key: Uint8Array; readonly rangeEnd: Uint8Array } {
  const key = new TextEncoder().encode(prefix || '\0')
  // One past the prefix. For all keys etcd wants a zero byte.
  return { key, rangeEnd: prefix === '' ? key : key.with(-1, (key.at(-1) ?? 0) + 1) }
}

/** By etcd's messages (api/v3rpc/rpctypes/error.go): its codes do not tell refusals apart. */
const isRefusal = (error: unknown, text: string): boolean =>
  error instanceof EtcdError && error.code === 'MUSTER_E_ETCD_REFUSED' && error.message.includes(text)

/**
 * The library's own session manager can crash the process: by a protocol error on a session that it is
 * closing, and by github.com/connectrpc/connect-es/issues/1795.
 */
class MemberConnection {
  readonly authority: string
  readonly kv: Client<typeof KV>
  readonly cluster: Client<typeof Cluster>
  readonly maintenance: Client<typeof Maintenance>
  readonly #connect: () => ClientHttp2Session
  #session: ClientHttp2Session | null = null

  constructor(url: string, credentials: ClientCredentials, name?: string) {
    this.authority = new URL(url).origin
    const options = {
      ...credentials,
      minVersion: 'TLSv1.2' as const,
      ...(name === undefined ? {} : { servername: name }),
    }
    this.#connect = () => connect(url, options)
    const transport = createGrpcTransport({
      baseUrl: url,
      sessionManager: this,
      readMaxBytes: MESSAGE_MAX_BYTES,
      acceptCompression: [],
    })
    this.kv = createClient(KV, transport)
    this.cluster = createClient(Cluster, transport)
    this.maintenance = createClient(Maintenance, transport)
  }

  async request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    if (this.#session === null || this.#session.closed || this.#session.destroyed) {
      this.#session = this.#connect()
      // The failing request reports it.
      this.#session.on('error', () => undefined)
      this.#session.unref()
    }
    return this.#session.request({ ...headers, ':method': method, ':path': path })
  }

  notifyResponseByteRead(): void {}

  failed(cause: unknown): EtcdError {
    const { code, rawMessage, metadata } = ConnectError.from(cause)
    if (metadata.has('grpc-status')) {
      return new EtcdError('MUSTER_E_ETCD_REFUSED', rawMessage.slice(0, 300) || `code ${code}`, { cause })
    }
    // A connection without answers is dead: the next call opens another one.
    if (code === Code.DeadlineExceeded) this.close()
    const problem = code === Code.DeadlineExceeded ? 'no answer in time' : rawMessage
    return new EtcdError('MUSTER_E_ETCD_UNREACHABLE', `${new URL(this.authority).host}: ${problem}`, {
      cause,
    })
  }

  close(): void {
    this.#session?.destroy()
  }
}

function parseMembers(answer: MemberListResponse | MemberAddResponse): MemberList {
  const members = membersSchema.safeParse(answer.members)
  if (!members.success) throw new EtcdError('MUSTER_E_ETCD_MALFORMED', z.prettifyError(members.error))
  return { clusterId: hexOf(answer.header?.clusterId), members: members.data }
}

const hexOf = (id = 0n): string => id.toString(16)

/** These names and URLs become flags of etcd. */
const membersSchema = z
  .array(
    z
      .object({
        ID: z.bigint(),
        name: z.string().max(256),
        peerURLs: z.array(z.url({ protocol: /^https?$/ }).regex(/^[^,=\s]+$/)).max(16),
        isLearner: z.boolean(),
      })
      .transform(
        ({ ID, name, peerURLs, isLearner }): EtcdMember => ({
          id: `${ID}`,
          name,
          peerUrls: peerURLs,
          isLearner,
        }),
      ),
  )
  .max(128)
