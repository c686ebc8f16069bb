/** Runs the real CLI, relay and remote API on loopback. test/e2e/remote-site.slow.test.ts adds daemons and NAT. */

import { generateKeyPairSync, randomBytes, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect as connectTcp } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect as connectTls, createServer } from 'node:tls'
import { expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../../lab/machines/free-port.ts'
import { buildRemoteAccess, FirstContext, saveRelayedContext } from '../../../src/cli/image/first-context.ts'
import { readOperatorKey } from '../../../src/cli/operator/operator-key.ts'
import { changeContexts, readContexts } from '../../../src/cli/sites/contexts-file.ts'
import { parseMemberAddress } from '../../../src/cli/sites/member-address.ts'
import { readDiskConfig } from '../../../src/config/image/disk-config.ts'
import { digest, type NodeId } from '../../../src/core/base/ids.ts'
import { Secret } from '../../../src/core/base/secret.ts'
import { deriveKeys, encodeToken, makeToken } from '../../../src/core/base/token.ts'
import { Registration } from '../../../src/features/remote-relay/registration.ts'
import { createDaemonClient } from '../../../src/host/api/client.ts'
import { createTlsCredentials } from '../../../src/host/api/remote/certificate.ts'
import { createHttpsTransport } from '../../../src/host/api/remote/https-client.ts'
import { connectRelayed } from '../../../src/host/api/remote/relay-client.ts'
import {
  answerSchema,
  dialRendezvous,
  type RelayRequest,
  readMessage,
  sendMessage,
} from '../../../src/host/api/remote/relay-protocol.ts'
import { deriveSiteId, signSiteProof } from '../../../src/host/api/remote/site-key.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import { TokenHistory } from '../../../src/host/net/p2p/admission/token-history.ts'
import { peerIdFromKey } from '../../../src/host/state/identity/peer-id.ts'
import {
  createLimitReporter,
  DEFAULT_LIMITS,
  type Limits,
} from '../../../src/tools/rendezvous-server/limits.ts'
import { RelayQuotas } from '../../../src/tools/rendezvous-server/quotas.ts'
import { serveRemoteRelay } from '../../../src/tools/rendezvous-server/remote-listener.ts'
import { laptop, startMember } from '../../cli/remote-member.ts'
import { eventually } from '../../eventually.ts'

const NEVER = new AbortController().signal
const TOKEN = makeToken(randomBytes(32), 3, 'shop', null)
const PSK = deriveKeys(TOKEN).psk.reveal()

async function newIdentity() {
  const { privateKey } = generateKeyPairSync('ed25519')
  return { id: peerIdFromKey(privateKey) as NodeId, credentials: await createTlsCredentials(privateKey) }
}

/** Starts a rendezvous, and creates the CLI context that `muster image build` would save. */
async function setUp(limits: Partial<Limits> = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'muster-relay-'))
  onTestFinished(() => rmSync(directory, { recursive: true, maxRetries: 3 }))
  const at = { host: '127.0.0.1', port: await freePort() }
  const address = `${at.host}:${at.port}`
  const warnings: string[] = []
  const operators: NodeId[] = []
  const startRendezvous = async (changed: Partial<Limits> = {}) => {
    const all = { ...DEFAULT_LIMITS, ...changed }
    const refuse = createLimitReporter(all, (text) => warnings.push(text))
    const stop = await serveRemoteRelay([at.host], at.port, {
      limits: all,
      quotas: new RelayQuotas(all),
      reportLimit: refuse,
      operators,
    })
    onTestFinished(stop)
    return stop
  }
  const { contexts, type, newKey } = laptop(directory)
  const me = await newKey('me.pem')
  const file = join(directory, 'shop.yaml')
  const muster = { token: encodeToken(TOKEN), operators: [me.id], remote: { rendezvous: [address] } }
  writeFileSync(file, `#cloud-config\nmuster: ${JSON.stringify(muster)}\n`, { mode: 0o600 })
  const [person, access] = [
    { sudoAccount: null, contextsPath: contexts },
    buildRemoteAccess(readDiskConfig(file, false, {}).config),
  ]
  await saveRelayedContext(person, access)
  const token = new TokenHistory(TOKEN, deriveKeys(TOKEN).networkId, directory)
  const credentials = await readOperatorKey(me.file).credentials()
  return {
    ...{ at, address, warnings, type, me, token, contexts, startRendezvous, operators, person, access },
    /** Registers an attacker's server, which claims to accept the operator's key. */
    async registerFrom(localAddress: string) {
      const { credentials } = await newIdentity()
      const socket = connectTls({
        ...credentials,
        socket: connectTcp({ ...at, localAddress }),
        rejectUnauthorized: false,
      })
      await once(
        socket.on('error', () => undefined),
        'secureConnect',
      )
      sendMessage(socket, { kind: 'register', announcement: { keys: [me.id], sites: [] } })
      return await readMessage(socket, answerSchema, 60_000)
    },
    stopRendezvous: await startRendezvous(limits),
    context: () => readContexts(contexts).byName.get('shop'),
    status: () => type(['--cluster', 'shop', 'status']),
    connect: (server: NodeId) => connectRelayed(at, credentials, server, NEVER),
    async startServer(readers: NodeId[] = []) {
      const member = await startMember()
      member.authorize({ operators: [me.id], readers })
      const { current } = member.daemon
      member.daemon.current = { ...current, cluster: { ...current.cluster, network: TOKEN.network } }
      const logged = Promise.withResolvers<void>()
      const registration = new Registration(at, member.credentials, {
        self: member.id,
        view: member.daemon,
        token,
        members: () => [],
        // This clock runs 1,000 times faster, which shortens the backoff and the grace period.
        clock: {
          now: Date.now,
          monotonic: () => performance.now() * 1_000,
          sleep: (ms, signal) => SYSTEM_CLOCK.sleep(ms / 1_000, signal),
        },
        log: () => logged.resolve(),
      })
      onTestFinished(() => registration.stop())
      await logged.promise
      return { ...member, registration }
    },
  }
}

const failure = (code: number, text: RegExp) => ({ code, stderr: expect.stringMatching(text) })
const SUCCESS = { code: 0, stderr: '' }

it('after its first connection, a CLI context from `image build` trusts only cluster members, not every machine with the network token', async () => {
  const { startServer, status, context, token } = await setUp()
  expect(await status()).toMatchObject(
    failure(3, /shop is offline or was reinstalled: its known servers are not connected/),
  )
  token.rotate({ generation: 1, genesis: digest('0'.repeat(64)), secret: new Secret(randomBytes(32)) })
  const server = await startServer()
  expect(await status()).toMatchObject(SUCCESS)
  expect(Object.keys(context()?.members ?? {})).toEqual([server.id])
  await server.registration.stop()
  // This machine has the token, but the cluster has not admitted it.
  await startServer()
  expect(await status()).toMatchObject(
    failure(3, /shop is offline or was reinstalled: .* last seen .+ ago by the rendezvous/),
  )
})

it('the remote CLI still reaches a cluster after the loss of a server and a restart of the rendezvous', async () => {
  const { startServer, status, stopRendezvous, startRendezvous } = await setUp()
  const servers = [await startServer(), await startServer()] as const
  const nodes = servers.flatMap(({ daemon }, i) =>
    daemon.current.nodes.map((node) => ({ ...node, name: `rack-${i}` })),
  )
  for (const { daemon } of servers) daemon.current = { ...daemon.current, nodes }
  expect(await status()).toMatchObject(SUCCESS)
  await servers[0].registration.stop()
  expect(await status()).toMatchObject(SUCCESS)
  stopRendezvous()
  expect(await status()).toMatchObject(failure(3, /the rendezvous is unavailable.*refuses connections/))
  await startRendezvous()
  await eventually(async () => expect(await status()).toMatchObject(SUCCESS))
})

it('the remote CLI uses the rendezvous only while it cannot connect directly to a server', async () => {
  const { startServer, status, type, address, me, context } = await setUp()
  const server = await startServer()
  await type(['context', 'add', 'shop', server.address, '--rendezvous', address, '--key', me.file, '--yes'])
  expect(context()?.reached).toBe(server.address)
  await server.stop()
  expect(await status()).toMatchObject(SUCCESS)
  expect(context()?.reached).toContain(` via ${address}`)
  await server.listenAgain()
  await status()
  expect(context()?.reached).toBe(server.address)
})

it('`context add` creates a working context from a rendezvous address and a server’s ID, without the address of any machine', async () => {
  const { startServer, type, address, me } = await setUp()
  const { id } = await startServer()
  const add = (...more: string[]) => type(['context', 'add', 'other', '--key', me.file, ...more])
  expect(await add()).toMatchObject(failure(2, /address of a cluster member to connect to is missing/))
  expect(await add('--rendezvous', address)).toMatchObject(failure(2, /needs the complete ID/))
  expect(await add('--rendezvous', '/ip4/127.0.0.1/tcp/4001')).toMatchObject(failure(2, /HOST:PORT/))
  expect(await add('--rendezvous', address, '--member', id)).toMatchObject(SUCCESS)
  expect(await type(['--cluster', 'other', 'history'])).toMatchObject(SUCCESS)
})

it('the remote CLI prints different errors for an operator key that was removed and for machines that have not formed a cluster yet', async () => {
  const { startServer, status } = await setUp()
  const server = await startServer()
  server.authorize({})
  expect(await status()).toMatchObject(failure(1, /this key is not authorized/))
  await eventually(async () =>
    expect(await status()).toMatchObject(failure(1, /shop is online, but this key/)),
  )
  server.daemon.planSettings = null
  await eventually(async () => expect(await status()).toMatchObject(failure(3, /have not formed a cluster/)))
})

it('an unauthorized client of the rendezvous cannot pose as a site’s server or use up the site’s connection quota', async () => {
  const { startServer, status, at } = await setUp({ maxConnectionsPerSite: 4 })
  const server = await startServer()
  const { credentials } = await newIdentity()
  const ask = async (request: RelayRequest) =>
    readMessage(await dialRendezvous(at, credentials, request, NEVER), answerSchema, 60_000)
  const copied = { site: deriveSiteId(PSK), proof: signSiteProof(PSK, server.id) }
  await expect(ask({ kind: 'register', announcement: { keys: [], sites: [copied] } })).rejects.toThrow(
    'ended',
  )
  await expect(ask({ kind: 'accept', ticket: randomUUID() })).rejects.toThrow('ended')
  await expect(ask({ kind: 'accept', ticket: 'x'.repeat(10_000) })).rejects.toThrow('ended')
  for (let i = 0; i < 8; i++)
    expect(await ask({ kind: 'connect', server: server.id })).toEqual({ kind: 'unknown-key' })
  expect(await status()).toMatchObject(SUCCESS)
})

it('the remote CLI rejects a machine that a malicious rendezvous presents as one of the cluster’s servers', async () => {
  const { startServer, status, at, stopRendezvous, startRendezvous } = await setUp()
  const { id, credentials } = await newIdentity()
  const startImpostor = async (isLookup: boolean) => {
    const inner = createServer(credentials, (socket) => socket.on('error', () => undefined).resume())
    const outer = createServer(credentials, (socket) =>
      socket
        .on('error', () => undefined)
        .once('data', () => {
          if (isLookup)
            sendMessage(socket, {
              kind: 'servers',
              servers: [{ id, proof: signSiteProof(randomBytes(32), id) }],
            })
          else socket.write('{"kind":"ok"}\n', () => inner.emit('connection', socket))
        }),
    ).listen(at)
    onTestFinished(() => void outer.close())
    await once(outer, 'listening')
    return outer
  }
  stopRendezvous()
  const impostor = await startImpostor(true)
  expect(await status()).toMatchObject(failure(3, /does not have the token of this site/))
  impostor.close()
  const stop = await startRendezvous()
  const server = await startServer()
  expect(await status()).toMatchObject(SUCCESS)
  await server.registration.stop()
  stop()
  await startImpostor(false)
  expect(await status()).toMatchObject(failure(1, /the request was not sent.*not a known member/))
})

it('if a server registers twice at the same rendezvous, the connection of the first registration stays usable', async () => {
  const { at } = await setUp()
  const { credentials } = await newIdentity()
  const register = async () => {
    const socket = await dialRendezvous(
      at,
      credentials,
      { kind: 'register', announcement: { keys: [], sites: [] } },
      NEVER,
    )
    await readMessage(socket, answerSchema, 60_000)
    return socket
  }
  const first = await register()
  await register()
  sendMessage(first, {})
  expect(await readMessage(first, answerSchema, 60_000)).toEqual({ kind: 'ok' })
})

it('a rendezvous registers a new server even if clients from a different IP network have filled its --max-machines limit', async () => {
  const { startServer, status, registerFrom } = await setUp({ maxMachines: 8 })
  const register = () => registerFrom('127.0.0.2')
  for (let i = 0; i < 8; i++) expect(await register()).toEqual({ kind: 'ok' })
  await startServer()
  expect(await register()).toEqual({ kind: 'limit', limit: '--max-machines 8' })
  expect(await status()).toMatchObject(SUCCESS)
})

it('a remote status request tries the next server if the first returns HTTP 503', async () => {
  const { at, me, stopRendezvous } = await setUp()
  stopRendezvous()
  const ready = await startMember()
  ready.authorize({ operators: [me.id] })
  const starting = createServer((await newIdentity()).credentials, (socket) =>
    socket
      .on('error', () => undefined)
      .once('data', () => socket.end('HTTP/1.1 503 Service Unavailable\r\n\r\n')),
  ).listen(at)
  onTestFinished(() => void starting.close())
  await once(starting, 'listening')
  const transport = createHttpsTransport({
    name: 'shop',
    addresses: () => [at, parseMemberAddress(ready.address)],
    credentials: readOperatorKey(me.file).credentials(),
    isMember: () => true,
    isServer: () => true,
    onReached: () => undefined,
  })
  expect((await createDaemonClient(transport).status()).self.id).toBe(ready.id)
})

it('a remote `muster history` command updates an outdated member list in the CLI context', async () => {
  const { startServer, status, type, context, contexts } = await setUp()
  const { daemon } = await startServer()
  await status()
  const { id } = await newIdentity()
  daemon.current = {
    ...daemon.current,
    nodes: daemon.current.nodes.flatMap((node) => [node, { ...node, id, name: 'new' }]),
  }
  await changeContexts(contexts, () => ({ sites: new Map([['shop', { seen: '2020-01-01T00:00:00Z' }]]) }))
  expect(await type(['--cluster', 'shop', 'history'])).toMatchObject(SUCCESS)
  expect(context()?.members).toHaveProperty(id)
})

it('the rendezvous refuses a connection if the client’s key has reached --max-connections-per-key, and the error names that limit', async () => {
  const { startServer, status, connect, at, warnings } = await setUp({ maxConnectionsPerKey: 4 })
  const reader = await newIdentity()
  const { id } = await startServer([reader.id])
  const held = await Promise.all([id, id, id, id].map(connect))
  expect(await status()).toMatchObject(failure(3, /has reached its limit \(--max-connections-per-key 4\)/))
  expect(warnings).toEqual([expect.stringMatching(/refused.*--max-connections-per-key 4$/)])
  await connectRelayed(at, reader.credentials, id, NEVER)
  for (const socket of held) socket.destroy()
  await eventually(async () => expect(await status()).toMatchObject(SUCCESS))
})

it('a rendezvous accepts a connection to one site even if connections to another site have filled its --max-connections limit', async () => {
  const { startServer, connect } = await setUp({ maxConnections: 5 })
  const [greedy, limited] = [await startServer(), await startServer()]
  for (let i = 0; i < 5; i++) await connect(greedy.id)
  await expect(connect(greedy.id)).rejects.toMatchObject({ answer: { limit: '--max-connections 5' } })
  expect((await connect(limited.id)).readyState).toBe('open')
})

it('a server reports the problem remote.rendezvous for as long as the rendezvous refuses to register it because of --max-machines-per-address', async () => {
  const { startServer, stopRendezvous, startRendezvous, connect } = await setUp({ maxMachinesPerAddress: 1 })
  await startServer()
  const { registration, id } = await startServer()
  await expect(connect(id)).rejects.toMatchObject({ answer: { limit: '--max-machines-per-address 1' } })
  const problem = {
    code: 'remote.rendezvous',
    message: expect.stringContaining('--max-machines-per-address 1'),
  }
  await eventually(() => expect(registration.problems()).toMatchObject([problem]))
  stopRendezvous()
  await startRendezvous()
  await eventually(() => expect(registration.problems()).toEqual([]))
})

it('a rendezvous that has reached --max-machines still registers a server of the operator named in its --operator option', async () => {
  const { startServer, status, registerFrom, operators, me } = await setUp({ maxMachines: 3 })
  for (const host of [1, 2, 3]) expect(await registerFrom(`127.0.0.${host}`)).toEqual({ kind: 'ok' })
  const server = await startServer()
  expect(await status()).toMatchObject(failure(3, /--max-machines 3/))
  operators.push(me.id)
  await eventually(async () => expect(await status()).toMatchObject(SUCCESS))
  // The token alone gives no access to the reserved capacity.
  const { registration } = await startServer()
  await eventually(() => expect(registration.problems()).toHaveLength(1))
  await Promise.all([registration.stop(), server.registration.stop()])
  await eventually(async () => expect(await status()).toMatchObject(failure(3, /last seen/)))
  for (let i = 0; i < 3; i++)
    expect(await registerFrom('127.0.0.4')).toEqual({ kind: 'limit', limit: '--max-machines 3' })
  expect(await status()).toMatchObject(failure(3, /last seen/))
})

it('a rendezvous at its --max-connections limit disconnects other clients to admit a user whose key is listed in its --operator option', async () => {
  const { startServer, connect, at, operators, me } = await setUp({ maxConnections: 5 })
  operators.push(me.id)
  const otherUser = await newIdentity()
  const [theirs, ours] = [await startServer([otherUser.id]), await startServer()]
  for (let i = 0; i < 5; i++) await connectRelayed(at, otherUser.credentials, theirs.id, NEVER)
  for (let i = 0; i < 5; i++) await connect(ours.id)
  await expect(connect(ours.id)).rejects.toMatchObject({ answer: { limit: '--max-connections 5' } })
})

it('the rendezvous refuses clients from an IP network that exceeds --max-connection-rate, and still accepts other networks', async () => {
  const { startServer, status, registerFrom } = await setUp({ maxConnectionRate: 1 })
  const stopped = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => stopped.mockRestore())
  for (let i = 0; i < 13; i++) await registerFrom('127.0.0.1')
  expect(await status()).toMatchObject(failure(3, /has reached its limit \(--max-connection-rate\)/))
  expect(await registerFrom('127.0.0.2')).toEqual({ kind: 'ok' })
  const { registration } = await startServer()
  stopped.mockReturnValue(performance.now() + 100)
  expect(registration.problems()).toMatchObject([
    { message: expect.stringContaining('--max-connection-rate') },
  ])
})

it('the rendezvous counts the signatures in a registration towards --max-connection-rate, and refuses a registration that exceeds the limit', async () => {
  const { at } = await setUp({ maxConnectionRate: 1 })
  const stopped = vi.spyOn(performance, 'now').mockReturnValue(performance.now())
  onTestFinished(() => stopped.mockRestore())
  const { id, credentials } = await newIdentity()
  const sites = Array.from({ length: 10 }, () => ({ site: deriveSiteId(PSK), proof: signSiteProof(PSK, id) }))
  for (const answer of [{ kind: 'ok' }, { kind: 'limit', limit: '--max-connection-rate 1' }]) {
    const socket = await dialRendezvous(
      at,
      credentials,
      { kind: 'register', announcement: { keys: [], sites } },
      NEVER,
    )
    expect(await readMessage(socket, answerSchema, 60_000)).toEqual(answer)
  }
})

it.each([
  [0, 'trusts', SUCCESS],
  [1, 'warns about but trusts', { code: 0, stderr: expect.stringContaining('now trusts these machines') }],
  [2, 'does not trust', failure(3, /shop is offline/)],
])(
  'if the number of servers installed by `image serve` is %i, the CLI %s an unknown server that has the network token',
  async (count, _, result) => {
    const { startServer, status, type, person, access } = await setUp()
    await type(['context', 'remove', 'shop'])
    const serving = new FirstContext(person, { ...access, port: 0 })
    expect(await serving.start()).toContain('muster --cluster shop status')
    for (let i = 0; i < count; i++) {
      const { id } = await newIdentity()
      serving.onMemberSeen({
        id,
        name: `rack-${i}`,
        role: 'server',
        address: '',
        ip: '',
        isInstalledHere: true,
      })
    }
    await serving.connectionAdvice()
    await startServer()
    expect(await status()).toMatchObject(result)
  },
)

it('the remote CLI suggests checking the cluster’s internet connection if the cluster disconnects from the rendezvous during a request', async () => {
  const { startServer, status, stopRendezvous, at } = await setUp()
  const { registration, credentials } = await startServer()
  expect(await status()).toMatchObject(SUCCESS)
  await registration.stop()
  stopRendezvous()
  const closing = createServer(credentials, (socket) =>
    socket.on('error', () => undefined).once('data', () => socket.end()),
  )
  onTestFinished(() => void closing.close())
  await once(closing.listen(at), 'listening')
  expect(await status()).toMatchObject(
    failure(3, /shop has just lost its connection, or the rendezvous.*uplink/s),
  )
})
