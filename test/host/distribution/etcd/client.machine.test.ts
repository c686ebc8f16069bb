import { readFileSync } from 'node:fs'
import { createSecureServer, type ServerHttp2Stream } from 'node:http2'
import { createServer, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { createServer as createTlsServer, type TLSSocket } from 'node:tls'
import { create, toBinary } from '@bufbuild/protobuf'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import { connectEtcd, type EtcdClient } from '../../../../src/host/distribution/etcd/client.ts'
import { credentialPaths } from '../../../../src/host/distribution/etcd/credentials.ts'
import { EtcdBackend } from '../../../../src/host/distribution/etcd/etcd.ts'
import { issueCredentials } from '../../../../src/host/distribution/etcd/pki.ts'
import {
  MemberListResponseSchema,
  SnapshotResponseSchema,
  StatusResponseSchema,
} from '../../../../src/host/distribution/etcd/rpc_pb.ts'
import { saveSnapshot } from '../../../../src/host/distribution/etcd/snapshot.ts'
import type { ClientCredentials } from '../../../../src/host/distribution/kubernetes/api.ts'
import { useSharedDirectory } from '../../../directories.ts'
import { putScript, reconcilerFor } from '../faults.ts'
import { CLIENT_PORT, EtcdLab, PEER_PORT } from './etcd-lab.ts'

vi.mock('../../../../src/host/distribution/timing.ts', async (original) => ({
  ...(await original<object>()),
  DATASTORE_REQUEST_TIMEOUT_MS: 2_000,
}))

const directory = useSharedDirectory()
let keys: ClientCredentials
let server: { ca: Buffer; cert: Buffer; key: Buffer }
const open = new Set<() => void>()

beforeAll(async () => {
  keys = await issueCredentials(directory, new Uint8Array(32).fill(7), { name: 'a', address: '127.0.0.1' })
  const own = readFileSync(credentialPaths(directory).server)
  server = { ca: readFileSync(credentialPaths(directory).ca), cert: own, key: own }
})
afterAll(() => {
  for (const close of open) close()
})

/** Starts listening and returns the server's URL. */
async function listening(made: Server): Promise<string> {
  const sockets = new Set<Socket>()
  made.on('connection', (socket: Socket) => sockets.add(socket.on('error', () => undefined)))
  const port = await listenOnLoopback(made)
  open.add(() => {
    made.close()
    for (const socket of sockets) socket.destroy()
  })
  return `https://127.0.0.1:${port}`
}

/** Creates a TLS server that requires a client certificate from the datastore's CA. */
const withTls = (then: (socket: TLSSocket) => void): Server =>
  createTlsServer({ ...server, requestCert: true, ALPNProtocols: ['h2'] }, (socket) =>
    then(socket.on('error', () => undefined)),
  )

/** Creates a fake etcd. `answer` returns the bytes of a gRPC response, or a string for a gRPC error. */
const etcd = (answer: () => Uint8Array | string): Server =>
  createSecureServer({ ...server, requestCert: true }).on('stream', (stream: ServerHttp2Stream) => {
    const expected = answer()
    const status =
      typeof expected === 'string' ? { 'grpc-status': '9', 'grpc-message': expected } : { 'grpc-status': '0' }
    stream.on('error', () => undefined).on('wantTrailers', () => stream.sendTrailers(status))
    stream.respond({ 'content-type': 'application/grpc' }, { waitForTrailers: true })
    const head = Buffer.alloc(5)
    head.writeUInt32BE(expected.length, 1)
    stream.end(typeof expected === 'string' ? undefined : Buffer.concat([head, expected]))
  })

const asking = async <T>(made: Server, ask: (client: EtcdClient, url: string) => Promise<T>): Promise<T> => {
  const client = connectEtcd(keys)
  try {
    return await ask(client, await listening(made))
  } finally {
    client.close()
  }
}

const listOf = (peerURL: string): Uint8Array =>
  toBinary(
    MemberListResponseSchema,
    create(MemberListResponseSchema, {
      header: { clusterId: 2n ** 64n - 1n, memberId: 7n },
      members: [{ ID: 2n ** 63n, name: 'a', peerURLs: [peerURL], isLearner: true }],
    }),
  )

it('the etcd client returns 64-bit cluster and member IDs without losing precision', async () => {
  const list = await asking(
    etcd(() => listOf('https://10.86.0.1:2380')),
    (client, url) => client.members(url),
  )
  expect(list).toEqual({
    clusterId: 'ffffffffffffffff',
    members: [
      { id: '9223372036854775808', name: 'a', peerUrls: ['https://10.86.0.1:2380'], isLearner: true },
    ],
  })
})

describe.concurrent('muster’s etcd client', () => {
  const hello = Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0])
  it.each<[string, () => Server, string]>([
    ['a server that never responds', () => createServer(() => undefined), 'no answer in time'],
    ['a server that stalls after the TLS handshake', () => withTls(() => undefined), 'no answer in time'],
    ['a server that closes the connection', () => withTls((socket) => socket.destroy()), ''],
    ['an HTTP/1 server', () => withTls((socket) => socket.end('HTTP/1.1 400 no\r\n\r\n')), 'Protocol error'],
    [
      'a server that sends garbage after a valid HTTP/2 preface',
      () => withTls((socket) => socket.write(Buffer.concat([hello, Buffer.alloc(9_000, 255)]))),
      '',
    ],
    ['a malformed gRPC response', () => etcd(() => Buffer.alloc(50, 255)), ''],
    ['an oversized response', () => etcd(() => Buffer.alloc(2 * 1024 * 1024)), 'larger than'],
  ])('fails with MUSTER_E_ETCD_UNREACHABLE when it encounters %s', async (_, made, expected) => {
    await asking(made(), async (client, url) => {
      const error = await client.status(url).catch((error: unknown) => error)
      expect(error).toMatchObject({
        code: 'MUSTER_E_ETCD_UNREACHABLE',
        message: expect.stringContaining(expected),
      })
      expect(error).toMatchObject({ message: expect.stringContaining(new URL(url).host) })
    })
  })

  it('fails with MUSTER_E_ETCD_UNREACHABLE if nothing listens on the port', async () => {
    const client = connectEtcd(keys)
    await expect(client.status('https://127.0.0.1:1')).rejects.toMatchObject({
      code: 'MUSTER_E_ETCD_UNREACHABLE',
      message: expect.stringContaining('ECONNREFUSED'),
    })
    client.close()
  })
})

it('the etcd client reconnects after a request times out', async () => {
  const answer = toBinary(
    StatusResponseSchema,
    create(StatusResponseSchema, { version: '3.4.23', leader: 7n }),
  )
  let isStuck = true
  const made = createSecureServer({ ...server, requestCert: true })
  const healthy = etcd(() => answer)
  made.on('stream', (...args) => isStuck || healthy.emit('stream', ...args))
  await asking(made, async (client, url) => {
    await expect(client.status(url)).rejects.toMatchObject({ message: expect.stringContaining('in time') })
    isStuck = false
    expect(await client.status(url)).toMatchObject({ version: '3.4.23', hasLeader: true, isLearner: false })
  })
})

it('the etcd client rejects a peer URL that would inject members into etcd’s arguments', async () => {
  await asking(
    etcd(() => listOf('https://10.86.0.1:2380,evil=https://10.86.0.9:2380')),
    (client, url) => expect(client.members(url)).rejects.toMatchObject({ code: 'MUSTER_E_ETCD_MALFORMED' }),
  )
})

describe('the etcd client, against a real etcd,', () => {
  const lab = new EtcdLab()
  const node = lab.member(1)
  beforeAll(async () => {
    node.start().apply('initialise')
    await node.untilHealthy()
  }, 60_000)
  afterAll(() => lab.close())

  it('returns the member’s status and completes a linearizable read', async () => {
    const api = await lab.api()
    const { version, ...status } = await api.status(node.clientUrl)
    expect(version).toMatch(/^3\.\d+\.\d+/)
    expect(status).toMatchObject({ isLearner: false, hasLeader: true, isFull: false })
    await api.linearizableRead(node.clientUrl)
  })

  it('adds and removes a learner, and returns false when asked to promote a learner that has not caught up', async () => {
    const api = await lab.api()
    const learners = async (): Promise<readonly string[]> =>
      (await api.members(node.clientUrl)).members.flatMap((one) => (one.isLearner ? one.peerUrls : []))
    const { members } = await api.addLearner(node.clientUrl, 'https://127.0.0.1:1')
    const id = members.find(({ isLearner }) => isLearner)?.id ?? ''
    expect(await learners()).toEqual(['https://127.0.0.1:1'])
    expect(await api.promote(node.clientUrl, id)).toBe(false)
    await expect(api.addLearner(node.clientUrl, 'https://127.0.0.1:3')).rejects.toMatchObject({
      code: 'MUSTER_E_ETCD_REFUSED',
      message: expect.stringContaining('too many learner members'),
    })
    await api.remove(node.clientUrl, id)
    await api.remove(node.clientUrl, id)
    expect(await learners()).toEqual([])
  })

  it('updates the peer URL of a member', async () => {
    const api = await lab.api()
    const { memberId } = await api.status(node.clientUrl)
    for (const url of ['https://127.0.0.1:2', node.peerUrl]) {
      await api.updatePeerUrl(node.clientUrl, memberId, url)
      expect((await api.members(node.clientUrl)).members).toMatchObject([{ id: memberId, peerUrls: [url] }])
    }
  })

  it('saves a snapshot that etcdctl can read', async () => {
    await node.etcdctl('put', 'motto', 'one token')
    const path = join(directory, 'snapshot')
    await saveSnapshot(node.clientUrl, await lab.keys(), path)
    expect(await node.etcdctl('snapshot', 'status', path)).toMatch(/^[0-9a-f]+, \d+, \d+/)
  })

  it('saves a backup without its revision and key count if etcdutl fails', async () => {
    putScript(join(directory, 'broken/etcdutl'), 'exit 1')
    const paths = {
      directory: node.directory,
      runDirectory: node.runDirectory,
      etcdBinary: join(directory, 'broken/etcd'),
    }
    const options = {
      ...paths,
      release: null,
      clientPort: CLIENT_PORT,
      peerPort: PEER_PORT,
      log: () => undefined,
    }
    const { path, status } = await new EtcdBackend(options, reconcilerFor(null)).save(
      node.order('run'),
      directory,
    )
    expect(status).toBeNull()
    expect(await node.etcdctl('snapshot', 'status', path)).toMatch(/^[0-9a-f]+, \d+, \d+/)
  })

  it('can verify the server certificate by name instead of by address', async () => {
    const named = connectEtcd(await lab.keys(), node.self.name)
    const other = connectEtcd(await lab.keys(), 'elsewhere')
    await named.linearizableRead(node.clientUrl)
    await expect(other.linearizableRead(node.clientUrl)).rejects.toMatchObject({
      code: 'MUSTER_E_ETCD_UNREACHABLE',
    })
    for (const client of [named, other]) client.close()
  })
})

describe('an error response from etcd', () => {
  const refusing = <T>(words: string, ask: (client: EtcdClient, url: string) => Promise<T>): Promise<T> =>
    asking(
      etcd(() => `etcdserver: ${words}`),
      ask,
    )

  it('makes muster’s etcd client throw MUSTER_E_ETCD_REFUSED with etcd’s own message', async () => {
    const ask = refusing('too many learner members in cluster', (client, url) =>
      client.addLearner(url, 'https://b:1'),
    )
    await expect(ask).rejects.toMatchObject({
      code: 'MUSTER_E_ETCD_REFUSED',
      message: 'etcdserver: too many learner members in cluster',
    })
  })

  it('is not thrown as an exception if it says that a learner is not ready for promotion, or that the member to remove does not exist', async () => {
    const lags = 'can only promote a learner member which is in sync with leader'
    expect(await refusing(lags, (client, url) => client.promote(url, '7'))).toBe(false)
    await refusing('member not found', (client, url) => client.remove(url, '7'))
    await expect(refusing('unhealthy cluster', (client, url) => client.remove(url, '7'))).rejects.toThrow()
  })
})

const snapshotOf = (blob: Uint8Array): Uint8Array =>
  toBinary(SnapshotResponseSchema, create(SnapshotResponseSchema, { blob }))

it.each([
  ['sends no data', () => snapshotOf(new Uint8Array()), 'empty snapshot'],
  ['sends damaged data', () => snapshotOf(new Uint8Array(100)), 'does not match its checksum'],
  ['refuses', () => 'etcdserver: no leader', 'no leader'],
])('saving a snapshot fails if etcd %s', async (_, answer, message) => {
  const url = await listening(etcd(answer))
  await expect(saveSnapshot(url, keys, join(directory, 'failed'))).rejects.toThrow(message)
})
