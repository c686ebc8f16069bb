/**
 * Implements a client for etcd's gRPC API (rpc.proto). k3s' embedded etcd has no HTTP/JSON gateway, and etcdctl would
 * need a new process for each poll.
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
import {
  DATASTORE_REQUEST_TIMEOUT_MS,
  ETCD_SNAPSHOT_TIMEOUT_MS,
  MEMBERSHIP_CHANGE_TIMEOUT_MS,
} from '../timing.ts'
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
  /** The member ID in decimal. */
  readonly id: string
  /** The member name, which is empty until the member has started for the first time. */
  readonly name: string
  readonly peerUrls: readonly string[]
  readonly isLearner: boolean
}

export interface MemberList {
  /** The cluster ID in hexadecimal, as etcdctl prints it. */
  readonly clusterId: string
  readonly members: readonly EtcdMember[]
}

export interface MemberStatus {
  readonly clusterId: string
  readonly memberId: string
  readonly version: string
  readonly isLearner: boolean
  readonly hasLeader: boolean
  /** Whether the NOSPACE alarm is active, so that etcd rejects writes. */
  readonly isFull: boolean
  /** The Raft commit index. */
  readonly logIndex: number
}

export interface KeyRange {
  readonly revision: number
  readonly count: number
  readonly keys: readonly string[]
  readonly values: readonly Uint8Array[]
}

/** An etcd client. `url` is a member's client URL. Methods throw EtcdError. A learner serves only `status`. */
export interface EtcdClient {
  /** Returns the member list from the etcd member at `url`. The list may be stale. */
  members(url: string): Promise<MemberList>
  status(url: string): Promise<MemberStatus>
  linearizableRead(url: string): Promise<void>
  /**
   * Lists up to `limit` keys that have the prefix and sort after the key `after`. An empty prefix matches all keys. If
   * `limit` is 0, the keys are only counted.
   */
  list(url: string, prefix: string, limit: number, after?: string): Promise<KeyRange>
  deleteAll(url: string, prefix: string): Promise<void>
  addLearner(url: string, peerUrl: string): Promise<MemberList>
  /** Changes a voting member's peer URL. Do not use it on a learner, which etcd 3.4 would then list as a voter. */
  updatePeerUrl(url: string, id: string, peerUrl: string): Promise<void>
  /** Promotes a learner to a voting member. Returns false if the learner has not caught up with the leader. */
  promote(url: string, id: string): Promise<boolean>
  /** Removes a member. It also succeeds if another server has already removed the member. */
  remove(url: string, id: string): Promise<void>
  snapshot(url: string): AsyncIterable<Uint8Array>
  close(): void
}

/** The size limit for a response. A list of 100 members takes 30 KB, and a snapshot chunk 32 KiB. */
const MESSAGE_MAX_BYTES = 1024 * 1024

/** Creates an etcd client. `serverName` is the TLS name to verify, if the certificates do not contain the address. */
export function connectEtcd(credentials: ClientCredentials, serverName?: string): EtcdClient {
  return new GrpcEtcdClient(credentials, serverName)
}

/** The methods are documented in {@link EtcdClient}. */
class GrpcEtcdClient implements EtcdClient {
  readonly #credentials: ClientCredentials
  readonly #serverName: string | undefined
  /** The connection to each member, by client URL. */
  readonly #connections = new Map<string, MemberConnection>()

  constructor(credentials: ClientCredentials, serverName: string | undefined) {
    this.#credentials = credentials
    this.#serverName = serverName
  }

  async members(url: string): Promise<MemberList> {
    return parseMembers(await this.#call(url, ({ cluster }, options) => cluster.memberList({}, options)))
  }

  async status(url: string): Promise<MemberStatus> {
    const status = await this.#call(url, ({ maintenance }, options) => maintenance.status({}, options))
    return {
      clusterId: toHex(status.header?.clusterId),
      memberId: String(status.header?.memberId ?? 0),
      version: status.version.slice(0, 32),
      isLearner: status.isLearner,
      hasLeader: status.leader !== 0n,
      isFull: status.errors.some((text) => text.includes('NOSPACE')),
      logIndex: Number(status.raftIndex),
    }
  }

  async linearizableRead(url: string): Promise<void> {
    await this.#call(url, ({ kv }, options) => kv.range({ key: new TextEncoder().encode('health') }, options))
  }

  async list(url: string, prefix: string, limit: number, after?: string): Promise<KeyRange> {
    const startKey = after === undefined ? {} : { key: new TextEncoder().encode(`${after}\0`) }
    const request = { ...prefixKeyRange(prefix), ...startKey, limit: BigInt(limit), countOnly: limit === 0 }
    const { header, count, kvs } = await this.#call(url, ({ kv }, options) => kv.range(request, options))
    return {
      revision: Number(header?.revision ?? 0n),
      count: Number(count),
      keys: kvs.map(({ key }) => new TextDecoder().decode(key)),
      values: kvs.map(({ value }) => value),
    }
  }

  async deleteAll(url: string, prefix: string): Promise<void> {
    await this.#call(
      url,
      ({ kv }, options) => kv.deleteRange(prefixKeyRange(prefix), options),
      MEMBERSHIP_CHANGE_TIMEOUT_MS,
    )
  }

  async addLearner(url: string, peerUrl: string): Promise<MemberList> {
    const request = { peerURLs: [peerUrl], isLearner: true }
    return parseMembers(
      await this.#call(
        url,
        ({ cluster }, options) => cluster.memberAdd(request, options),
        MEMBERSHIP_CHANGE_TIMEOUT_MS,
      ),
    )
  }

  async updatePeerUrl(url: string, id: string, peerUrl: string): Promise<void> {
    const request = { ID: BigInt(id), peerURLs: [peerUrl] }
    await this.#call(
      url,
      ({ cluster }, options) => cluster.memberUpdate(request, options),
      MEMBERSHIP_CHANGE_TIMEOUT_MS,
    )
  }

  async promote(url: string, id: string): Promise<boolean> {
    const request = { ID: BigInt(id) }
    try {
      await this.#call(
        url,
        ({ cluster }, options) => cluster.memberPromote(request, options),
        MEMBERSHIP_CHANGE_TIMEOUT_MS,
      )
      return true
    } catch (error) {
      if (isRefusal(error, 'in sync with leader')) return false
      throw error
    }
  }

  async remove(url: string, id: string): Promise<void> {
    const request = { ID: BigInt(id) }
    try {
      await this.#call(
        url,
        ({ cluster }, options) => cluster.memberRemove(request, options),
        MEMBERSHIP_CHANGE_TIMEOUT_MS,
      )
    } catch (error) {
      if (!isRefusal(error, 'member not found')) throw error
    }
  }

  async *snapshot(url: string): AsyncIterable<Uint8Array> {
    const connection = this.#connectionTo(url)
    try {
      for await (const { blob } of connection.maintenance.snapshot(
        {},
        { timeoutMs: ETCD_SNAPSHOT_TIMEOUT_MS },
      )) {
        yield blob
      }
    } catch (error) {
      throw connection.toEtcdError(error)
    }
  }

  close(): void {
    for (const connection of this.#connections.values()) connection.close()
    this.#connections.clear()
  }

  #connectionTo(url: string): MemberConnection {
    const connection =
      this.#connections.get(url) ?? new MemberConnection(url, this.#credentials, this.#serverName)
    this.#connections.set(url, connection)
    return connection
  }

  /** Sends one request to the member at `url`, and converts a failure into an EtcdError. */
  async #call<T>(
    url: string,
    sendRequest: (connection: MemberConnection, options: CallOptions) => Promise<T>,
    timeoutMs = DATASTORE_REQUEST_TIMEOUT_MS,
  ): Promise<T> {
    const connection = this.#connectionTo(url)
    try {
      return await sendRequest(connection, { timeoutMs })
    } catch (error) {
      throw connection.toEtcdError(error)
    }
  }
}

function prefixKeyRange(prefix: string): { readonly key: Uint8Array; readonly rangeEnd: Uint8Array } {
  const key = new TextEncoder().encode(prefix || '\0')
  // The range ends at the prefix with its last byte incremented. To select all keys, etcd expects a zero byte.
  return { key, rangeEnd: prefix === '' ? key : key.with(-1, (key.at(-1) ?? 0) + 1) }
}

/** Matches an etcd error by its message (api/v3rpc/rpctypes/error.go), because different errors share a gRPC code. */
const isRefusal = (error: unknown, text: string): boolean =>
  error instanceof EtcdError && error.code === 'MUSTER_E_ETCD_REFUSED' && error.message.includes(text)

/**
 * An HTTP/2 connection to one etcd member. It replaces connect-node's session manager, which can crash the process
 * through a protocol error on a closing session, or through github.com/connectrpc/connect-es/issues/1795.
 */
class MemberConnection {
  readonly authority: string
  readonly kv: Client<typeof KV>
  readonly cluster: Client<typeof Cluster>
  readonly maintenance: Client<typeof Maintenance>
  readonly #connect: () => ClientHttp2Session
  #session: ClientHttp2Session | null = null

  constructor(url: string, credentials: ClientCredentials, serverName?: string) {
    this.authority = new URL(url).origin
    const options = {
      ...credentials,
      minVersion: 'TLSv1.2' as const,
      ...(serverName === undefined ? {} : { servername: serverName }),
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
      // Session errors can be ignored here, because the affected request also fails with them.
      this.#session.on('error', () => undefined)
      this.#session.unref()
    }

    return this.#session.request({ ...headers, ':method': method, ':path': path })
  }

  notifyResponseByteRead(): void {}

  /** Converts a failed call's error into an EtcdError that tells a refusal from an unreachable member. */
  toEtcdError(cause: unknown): EtcdError {
    const { code, rawMessage, metadata } = ConnectError.from(cause)
    if (metadata.has('grpc-status')) {
      return new EtcdError('MUSTER_E_ETCD_REFUSED', rawMessage.slice(0, 300) || `code ${code}`, { cause })
    }

    // After a timeout, treat the connection as dead, so that the next call reconnects.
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

function parseMembers(response: MemberListResponse | MemberAddResponse): MemberList {
  const members = membersSchema.safeParse(response.members)
  if (!members.success) throw new EtcdError('MUSTER_E_ETCD_MALFORMED', z.prettifyError(members.error))
  return { clusterId: toHex(response.header?.clusterId), members: members.data }
}

const toHex = (id = 0n): string => id.toString(16)

/** Validates the member list strictly, because its names and URLs end up on etcd's command line. */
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
