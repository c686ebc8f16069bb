import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { request } from 'node:http'
import { type AddressInfo, connect as connectPlainly, createServer, Server, type Socket } from 'node:net'
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { freePort, listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import { APP_ROUTES } from '../../../../src/features/apps/api.ts'
import { createDaemonClient } from '../../../../src/host/api/client.ts'
import { createTlsCredentials } from '../../../../src/host/api/remote/certificate.ts'
import { createHttpsTransport } from '../../../../src/host/api/remote/https-client.ts'
import { startRemoteApi } from '../../../../src/host/api/remote/https-server.ts'
import { peerIdFromKey } from '../../../../src/host/state/identity/peer-id.ts'
import { type RemoteMember, startMember } from '../../../cli/remote-member.ts'
import { defined } from '../../../defined.ts'
import { eventually } from '../../../eventually.ts'
import { FakeDaemon } from '../fixtures.ts'

const newKey = async () => {
  const { privateKey } = generateKeyPairSync('ed25519')
  const id = defined(peerIdFromKey(privateKey))
  return { id, credentials: await createTlsCredentials(privateKey) }
}

const sockets: Socket[] = []
afterEach(() => {
  for (const socket of sockets.splice(0)) socket.destroy()
})

const portOf = ({ address }: RemoteMember): number => Number(address.split(':')[1])
const secured = async (member: RemoteMember, options: ConnectionOptions): Promise<TLSSocket> => {
  const socket = connect({ host: '127.0.0.1', port: portOf(member), rejectUnauthorized: false, ...options })
  sockets.push(socket)
  await once(socket, 'secureConnect')
  return socket
}

/** Reads from the socket until the other side closes it. */
async function readAll(socket: Socket): Promise<string> {
  let text = ''
  socket.on('error', () => undefined)
  socket.on('data', (bytes) => {
    text += bytes.toString()
  })
  if (!socket.closed) await new Promise((resolve) => socket.once('close', resolve))
  return text
}

async function post(socket: TLSSocket, path: string, body: object) {
  const headers = { 'content-type': 'application/json' }
  const sent = request({ createConnection: () => socket, method: 'POST', path, headers })
  sent.end(JSON.stringify(body))
  const [answer] = await once(sent, 'response')
  let text = ''
  for await (const chunk of answer) text += chunk
  return { status: answer.statusCode, body: JSON.parse(text) }
}

describe('the remote API’s TLS identity', () => {
  it('the certificate generated from a private key is self-signed, identical each time, and readable by OpenSSL', async () => {
    const { privateKey } = generateKeyPairSync('ed25519')
    const { cert } = await createTlsCredentials(privateKey)
    const read = new X509Certificate(cert)
    expect(read.verify(read.publicKey)).toBe(true)
    expect(peerIdFromKey(read.publicKey)).toBe(peerIdFromKey(privateKey))
    expect((await createTlsCredentials(privateKey)).cert).toBe(cert)
  })

  it('no libp2p peer ID is derived from an Ed448 key, because only Ed25519 is supported', () => {
    expect(peerIdFromKey(generateKeyPairSync('ed448').publicKey)).toBeNull()
  })
})

describe('the remote API server', () => {
  it('responds even if the client’s TLS handshake takes several seconds', async ({ onTestFinished }) => {
    const [member, me] = [await startMember(), await newKey()]
    member.authorize({ operators: [me.id] })
    // Advance the client's timers by exactly six seconds after it sends its first bytes.
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    const slowProxy = createServer((near) =>
      near.once('data', (hello) => {
        vi.advanceTimersByTime(6_000)
        const far = connectPlainly(portOf(member), '127.0.0.1')
        for (const socket of [near, far]) sockets.push(socket.on('error', () => undefined))
        far.write(hello)
        near.pipe(far).pipe(near)
      }),
    ).listen(0, '127.0.0.1')
    onTestFinished(() => {
      vi.useRealTimers()
      slowProxy.close()
    })
    await once(slowProxy, 'listening')
    const transport = createHttpsTransport({
      name: 'far-away',
      addresses: () => [{ host: '127.0.0.1', port: (slowProxy.address() as AddressInfo).port }],
      credentials: Promise.resolve(me.credentials),
      isMember: (id) => id === member.id,
      isServer: () => true,
      onReached: () => undefined,
    })
    // Use the apps route, because its request timeout is minutes long, unlike that of `status`.
    expect(await createDaemonClient(transport).routes(APP_ROUTES).apps({})).toEqual([])
  })

  it('sends HTTP 401 with a reason right after the TLS handshake if the client’s key is not authorized', async () => {
    const member = await startMember()
    const unauthorized = await newKey()
    // The client gets a response although it sends nothing.
    const text = await readAll(await secured(member, unauthorized.credentials))
    expect(text).toMatch(/^HTTP\/1\.1 401 /)
    expect(text).toContain('is not authorized for the cluster')
  })

  it('disconnects a rejected client that keeps its side of the connection open', async () => {
    const options = { ...(await newKey()).credentials, allowHalfOpen: true }
    const socket = await secured(await startMember(), options)
    socket.on('error', () => undefined).resume()
    await eventually(() => {
      socket.write('more')
      expect(socket.destroyed).toBe(true)
    })
  })

  it('returns HTTP 401 if the client presents no certificate', async () => {
    const member = await startMember()
    expect(await readAll(await secured(member, {}))).toMatch(/ 401 /)
  })

  it('rejects clients that use plain HTTP or TLS 1.2 instead of TLS 1.3', async () => {
    const member = await startMember()
    const plain = connectPlainly(portOf(member), '127.0.0.1')
    sockets.push(plain)
    plain.write('GET /v1/status HTTP/1.1\r\nhost: x\r\n\r\n')
    expect(await readAll(plain)).not.toContain('HTTP')
    await expect(secured(member, { maxVersion: 'TLSv1.2' })).rejects.toThrow()
  })

  it('returns HTTP 403 for a command that no operator has signed', async () => {
    const member = await startMember()
    const operator = await newKey()
    member.authorize({ operators: [operator.id] })
    const command = { node: 'rack-3', who: 'x', why: null, operator: null, once: null }
    const answer = await post(await secured(member, operator.credentials), '/v1/commands/revoke', command)
    expect(answer).toMatchObject({ status: 403, body: { error: { code: 'MUSTER_E_API_UNSIGNED' } } })
    const era = await post(await secured(member, operator.credentials), '/v1/recover', {
      era: 'ab'.repeat(32),
    })
    expect(era).toMatchObject({ status: 403, body: { error: { code: 'MUSTER_E_API_UNSIGNED' } } })
    const reset = await post(await secured(member, operator.credentials), '/v1/commands/reset', {})
    expect(reset).toMatchObject({ status: 403, body: { error: { code: 'MUSTER_E_API_RIGHT' } } })
    expect([member.daemon.orders, member.daemon.commands]).toEqual([[], []])
  })

  it('disconnects a client that never starts the TLS handshake', async () => {
    const member = await startMember(undefined, undefined, { handshakeMs: 200 })
    const silent = connectPlainly(portOf(member), '127.0.0.1')
    sockets.push(silent)
    expect(await readAll(silent)).toBe('')
  })

  it('disconnects a client that sends no request or an incomplete request', async () => {
    const member = await startMember(undefined, undefined, { firstRequestMs: 500 })
    const operator = await newKey()
    member.authorize({ operators: [operator.id] })
    expect(await readAll(await secured(member, operator.credentials))).toBe('')
    const halting = await secured(member, operator.credentials)
    halting.write('POST /v1/backups HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\n{')
    expect(await readAll(halting)).toBe('')
    expect(member.daemon.backupRequests).toEqual([])
  })

  it('accepts a client with an operator key even if other IP addresses have filled the limit on unauthenticated connections', async () => {
    const [member, me] = [await startMember(), await newKey()]
    member.authorize({ operators: [me.id] })
    for (let i = 0; i < 256; i++) {
      const idle = connectPlainly({
        host: '127.0.0.1',
        port: portOf(member),
        localAddress: `127.0.0.${2 + (i % 4)}`,
      })
      sockets.push(idle.on('error', () => undefined))
      await once(idle, 'connect')
    }
    const socket = await secured(member, me.credentials)
    socket.write('GET /v1/status HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n')
    expect(await readAll(socket)).toContain('200 OK')
    await eventually(() => expect(sockets[0]?.closed).toBe(true))
  })

  it('keeps at most 64 unauthenticated connections from one IP address open', async () => {
    const member = await startMember()
    const opened = Array.from({ length: 100 }, () => connectPlainly(portOf(member), '127.0.0.1'))
    sockets.push(...opened)
    for (const socket of opened) socket.on('error', () => undefined)
    await eventually(() => expect(opened.filter(({ closed }) => closed).length).toBeGreaterThanOrEqual(36))
    expect(opened.some(({ closed }) => !closed)).toBe(true)
  })

  it('keeps 80 connections from one IP address open if they are authenticated with an operator key', async () => {
    const member = await startMember()
    const operator = await newKey()
    member.authorize({ operators: [operator.id] })
    const opened: TLSSocket[] = []
    for (let count = 0; count < 80; count += 1) opened.push(await secured(member, operator.credentials))
    const answer = await post(await secured(member, operator.credentials), '/v1/commands/reset', {})
    expect(answer.status).toBe(403)
    expect(opened.filter(({ closed }) => closed)).toEqual([])
  })

  it('also listens on the cluster’s shared address if the address is on the same network interface as a configured listen address', {
    tags: ['ipv6'],
  }, async () => {
    const { daemon: view } = await startMember()
    const planned = defined(view.planSettings)
    const [{ credentials }, port] = [await newKey(), await freePort()]
    const remote = startRemoteApi({ view, port, listen: ['::1'], credentials, log: () => undefined })
    const isServed = async (): Promise<boolean> => {
      const socket = connectPlainly(port, '127.0.0.1')
      sockets.push(socket)
      return await once(socket, 'connect').then(
        () => true,
        () => false,
      )
    }
    expect(await isServed()).toBe(false)
    view.planSettings = { index: 15, settings: { ...planned.settings, address: '127.0.0.1' } }
    await eventually(async () => expect(await isServed()).toBe(true))
    view.planSettings = planned
    await eventually(async () => expect(await isServed()).toBe(false))
    expect(remote.problems()).toEqual([])
    await remote.close()
  })

  it('reports the problem remote.address for a listen address that the machine lacks, unless that address is the cluster’s shared address', async () => {
    const { daemon: view } = await startMember()
    const planned = defined(view.planSettings)
    const [{ credentials }, port] = [await newKey(), await freePort()]
    // No machine has this TEST-NET-2 address. The test only binds it and sends nothing to it.
    const listen = ['198.51.100.77']
    const remote = startRemoteApi({ view, port, listen, credentials, log: () => undefined })
    await eventually(() => expect(remote.problems()).toMatchObject([{ code: 'remote.address' }]))
    view.planSettings = { index: 15, settings: { ...planned.settings, address: '198.51.100.77' } }
    await eventually(() => expect(remote.problems()).toEqual([]))
    await remote.close()
  })

  it('reports the problem remote.address for as long as another program occupies the API’s port', async () => {
    const other = createServer()
    const port = await listenOnLoopback(other)
    const view = new FakeDaemon()
    const { credentials } = await newKey()
    const remote = startRemoteApi({ view, port, listen: ['127.0.0.1'], credentials, log: () => undefined })
    await eventually(() => expect(remote.problems()).toMatchObject([{ code: 'remote.address' }]))
    other.close()
    await eventually(() => expect(remote.problems()).toEqual([]))
    await remote.close()
  })
})

describe('a connection whose key is removed during a request', () => {
  /** Sends a request without its body, removes the key, and lets the server notice that. */
  async function removeKeyDuring(path: string): Promise<TLSSocket> {
    const operator = await newKey()
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] })
    const member = await startMember()
    member.authorize({ operators: [operator.id] })
    const socket = await secured(member, operator.credentials)
    const headers = ['host: x', 'content-type: application/json', 'content-length: 2', 'expect: 100-continue']
    socket.write([`POST ${path} HTTP/1.1`, ...headers, '', ''].join('\r\n'))
    await once(socket, 'data')

    member.authorize({ operators: [] })
    vi.advanceTimersByTime(500)
    return socket
  }
  afterEach(() => vi.useRealTimers())

  it('delivers the answer to a change of the settings, and is closed a second later', async () => {
    const socket = await removeKeyDuring('/v1/commands/config')
    const received = readAll(socket)
    socket.write('{}')
    await Promise.race([once(socket, 'data'), received])

    vi.advanceTimersByTime(1_000)
    socket.write('GET /v1/status HTTP/1.1\r\nhost: x\r\n\r\n')

    expect((await received).match(/HTTP\/1\.1 \d+/g)).toHaveLength(1)
  })

  it('is closed without an answer to any other request', async () => {
    const socket = await removeKeyDuring('/v1/commands/revoke')
    socket.write('{}')

    expect(await readAll(socket)).toBe('')
  })
})

it.each([
  ['EAFNOSUPPORT', []],
  ['EADDRNOTAVAIL', []],
  ['EADDRINUSE', [{ code: 'remote.address' }]],
])(
  'if listening on IPv6 fails with %s, the remote API listens on IPv4 and reports %j',
  async (code, problems) => {
    const { credentials } = await newKey()
    const port = await freePort()
    // Only a kernel without IPv6 refuses this address. The sysctl disable_ipv6 does not.
    using _listen = vi.spyOn(Server.prototype, 'listen').mockImplementationOnce(function (this: Server) {
      process.nextTick(() => this.emit('error', Object.assign(new Error(code), { code })))
      return this
    })
    const log = vi.fn()
    const remote = startRemoteApi({
      view: new FakeDaemon(),
      port,
      listen: ['::', '127.0.0.1'],
      credentials,
      log,
    })
    await eventually(() =>
      expect(log).toHaveBeenCalledWith('info', 'remote.opened', { address: '127.0.0.1', port }),
    )
    const reported = remote.problems()
    await remote.close()

    expect(reported).toMatchObject(problems)
  },
)
