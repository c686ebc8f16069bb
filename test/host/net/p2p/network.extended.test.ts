import { encode } from 'it-length-prefixed'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import { MESSAGE_BYTES_MAX } from '../../../../src/core/protocol.ts'
import { NetworkError } from '../../../../src/host/net/p2p/errors.ts'
import { deliver } from './deliver.ts'
import { bytes, makePeers, newKey, pskOf, type TestPeer, text } from './peers.ts'

const peers = makePeers()
afterEach(() => peers.end())

/** A generous timeout. It is not a performance requirement. */
const SOON = { timeout: 120_000, interval: 20 }

const connectedTo = (peer: TestPeer): NodeId[] => [...peer.network.connected()].sort()
const ids = (...all: TestPeer[]): NodeId[] => all.map((peer) => peer.id).sort()
const received = (peer: TestPeer): string[] => peer.received.map((message) => text(message.bytes))

describe('in the p2p network,', { timeout: 300_000 }, () => {
  it('two nodes with the same token connect and exchange messages in order', async () => {
    const seen: string[] = []
    const a = await peers.start({
      onConnected: (peer, addresses) => seen.push(`${peer} ${addresses.length}`),
    })
    const b = await peers.start({ peers: [a.address] })
    await vi.waitFor(() => expect(connectedTo(a)).toEqual(ids(b)), SOON)
    expect(seen).toEqual([`${b.id} 1`])
    for (let i = 0; i < 200; i++) {
      a.network.send(b.id, bytes(`a${i}`))
      b.network.send(a.id, bytes(`b${i}`))
    }
    await vi.waitFor(() => expect(received(a)).toHaveLength(200), SOON)
    await vi.waitFor(() => expect(received(b)).toHaveLength(200), SOON)
    expect(received(a)).toEqual(Array.from({ length: 200 }, (_, i) => `b${i}`))
    expect(received(b)).toEqual(Array.from({ length: 200 }, (_, i) => `a${i}`))
    expect(a.received[0]?.from).toBe(b.id)
  })

  it('two nodes with different network tokens cannot connect, and both nodes report the failed attempt', async () => {
    const a = await peers.start()
    const other = await peers.start({ token: 8, peers: [a.address] })
    await vi.waitFor(() => expect(a.count('network.stranger')).toBeGreaterThan(0), SOON)
    await vi.waitFor(() => expect(other.network.problems()).toHaveLength(1), SOON)
    expect(other.network.problems()[0]).toMatchObject({ code: 'network.peer-refused' })
    expect(other.network.problems()[0]?.message).toContain(a.address)
    expect([a.network.connected(), other.network.connected()]).toEqual([[], []])
    expect(a.log.filter(({ event }) => event === 'network.stranger')).toHaveLength(1)
    const c = await peers.start({ peers: [a.address] })
    await vi.waitFor(() => expect(connectedTo(c)).toEqual(ids(a)), SOON)
  })

  it('two machines that dial each other at the same moment stay connected and lose no message', async () => {
    const keys = await Promise.all([newKey(), newKey()])
    const ports = await Promise.all([freePort(), freePort()])
    const [a, b] = await Promise.all(
      keys.map((privateKey, i) =>
        peers.start({
          privateKey,
          listen: [`127.0.0.1:${ports[i]}`],
          peers: ports.map((port) => `127.0.0.1:${port}`),
        }),
      ),
    )
    if (a === undefined || b === undefined) throw new Error('two keys, two peers')
    await vi.waitFor(() => expect([connectedTo(a), connectedTo(b)]).toEqual([[b.id], [a.id]]), SOON)
    for (let i = 0; i < 50; i++) {
      a.network.send(b.id, bytes(`${i}`))
      await new Promise((resolve) => setTimeout(resolve, 20))
    }
    await vi.waitFor(() => expect(received(b)).toEqual(Array.from({ length: 50 }, (_, i) => `${i}`)), SOON)
    expect([a.network.problems(), b.network.problems()]).toEqual([[], []])
  })

  it('a node’s own address in its peer list causes neither a problem nor repeated dials', async () => {
    const [port, closed] = [await freePort(), await freePort()]
    const failures: unknown[] = []
    const a = await peers.start({
      listen: [`127.0.0.1:${port}`],
      peers: [`127.0.0.1:${port}`, `127.0.0.1:${closed}`],
      count: (name, labels) => {
        if (name === 'network.dial.failed') failures.push(labels?.kind)
      },
    })
    const b = await peers.start({ peers: [`127.0.0.1:${port}`] })
    await vi.waitFor(() => expect(connectedTo(b)).toEqual(ids(a)), SOON)
    // Both configured addresses are dialled equally often, so these failures count the attempts.
    await vi.waitFor(() => expect(failures.length).toBeGreaterThan(2), SOON)
    expect(new Set(failures)).toEqual(new Set(['unreachable']))
    expect(a.network.problems().filter(({ message }) => message.includes(`:${port}`))).toEqual([])
  })

  it('a peer that was dialled by host name is recorded with its resolved IP address', async () => {
    const b = await peers.start()
    const a = await peers.start({ peers: [b.address.replace('127.0.0.1', 'localhost')] })
    await vi.waitFor(() => expect(connectedTo(a)).toEqual(ids(b)), SOON)
    expect(a.network.dialledAt(b.id)?.toString()).toContain('/ip4/127.0.0.1/tcp/')
  })

  it('a message to a disconnected peer is queued, and is delivered once the connection is established', async () => {
    const b = await peers.start()
    const a = await peers.start()
    a.network.send(b.id, bytes('first'))
    a.network.dial(b.id, [`/ip4/127.0.0.1/tcp/${b.address.split(':')[1]}`])
    a.network.send(b.id, bytes('second'))
    await vi.waitFor(() => expect(received(b)).toEqual(['first', 'second']), SOON)
  })

  it('a node blocks a peer that sends an oversized frame, and still receives messages from other peers', async () => {
    const a = await peers.start()
    const friend = await peers.start({ peers: [a.address] })
    const attacker = await peers.startRawPeer()
    const stream = await attacker.stream(a)
    stream.send(encode.single(bytes('fine')))
    stream.send(encode.single(new Uint8Array(MESSAGE_BYTES_MAX + 1)))
    await vi.waitFor(() => expect(a.count('network.frame.oversized')).toBe(1), SOON)
    await vi.waitFor(() => expect(connectedTo(a)).toEqual(ids(friend)), SOON)
    await attacker.connect(a).catch(() => undefined)
    await vi.waitFor(() => expect(attacker.node.getConnections()).toEqual([]), SOON)
    expect(received(a)).toEqual(['fine'])
    friend.network.send(a.id, bytes('still here'))
    await vi.waitFor(() => expect(received(a)).toEqual(['fine', 'still here']), SOON)
  })

  it.each([
    ['an unterminated length prefix', new Uint8Array(32).fill(0xff)],
    ['HTTP text instead of a frame', bytes('GET / HTTP/1.1\r\n\r\n')],
    ['half a frame', new Uint8Array([100, 1, 2, 3])],
  ])('a node logs a warning and increments a counter if a peer sends %s', async (_what, garbage) => {
    const a = await peers.start()
    const attacker = await peers.startRawPeer()
    const stream = await attacker.stream(a)
    stream.send(garbage)
    await stream.close().catch(() => undefined)
    await vi.waitFor(() => expect(a.count('network.frame.malformed')).toBe(1), SOON)
    expect(a.log).toContainEqual({ level: 'warn', event: 'network.frame.malformed' })
    const friend = await peers.start({ peers: [a.address] })
    await deliver(friend, a, 'hello')
    expect(a.log.filter(({ level }) => level === 'error')).toEqual([])
  })

  it('an exception in a message handler is logged, and the connection stays open', async () => {
    const a = await peers.start({
      onMessage: () => {
        throw new Error('a bug')
      },
    })
    const b = await peers.start({ peers: [a.address] })
    await vi.waitFor(() => expect(connectedTo(b)).toEqual(ids(a)), SOON)
    b.network.send(a.id, bytes('x'))
    await vi.waitFor(
      () => expect(a.log).toContainEqual({ level: 'error', event: 'network.handler.failed' }),
      SOON,
    )
    expect(connectedTo(a)).toEqual(ids(b))
  })

  it('a node drops and counts the messages from a peer that exceed the rate limit', async () => {
    const a = await peers.start()
    const attacker = await peers.startRawPeer()
    const stream = await attacker.stream(a)
    const frame = encode.single(bytes('flood')).subarray()
    const flood = Buffer.concat(Array.from({ length: 20_000 }, () => frame))
    const startedAt = performance.now()
    stream.send(flood)
    await vi.waitFor(() => expect(a.received.length + a.count('network.message.flood')).toBe(20_000), SOON)
    const seconds = (performance.now() - startedAt) / 1_000
    expect(a.received.length).toBeGreaterThanOrEqual(1_000)
    expect(a.received.length).toBeLessThanOrEqual(1_000 + 500 * seconds + 1)
    expect(a.log.filter(({ event }) => event === 'network.message.flood')).toHaveLength(1)
  })

  it('a peer that sends many maximum-size messages at once is throttled without message loss', async () => {
    const a = await peers.start()
    const attacker = await peers.startRawPeer()
    const stream = await attacker.stream(a)
    const startedAt = performance.now()
    const frame = encode.single(new Uint8Array(MESSAGE_BYTES_MAX)).subarray()
    for (let i = 0; i < 24; i++) stream.send(frame)
    await vi.waitFor(() => expect(a.received.length).toBe(24), SOON)
    expect(performance.now() - startedAt).toBeGreaterThan(900)
  })

  it('startup fails with a specific error code for a port in use, a non-local listen address or an invalid peer address', async () => {
    const a = await peers.start()
    const port = a.address.split(':')[1]
    const taken = await peers.start({ listen: [a.address] }).catch((error: unknown) => error)
    expect(taken).toBeInstanceOf(NetworkError)
    expect(taken).toMatchObject({ code: 'MUSTER_E_PORT_TAKEN' })
    expect(String(taken)).toContain(`TCP port ${port} is taken`)
    const foreign = await peers.start({ listen: ['203.0.113.7:7946'] }).catch((error: unknown) => error)
    expect(foreign).toMatchObject({ code: 'MUSTER_E_LISTEN' })
    expect(String(foreign)).toContain('this machine does not have that address')
    await expect(peers.start({ listen: ['nowhere:port'] })).rejects.toMatchObject({
      code: 'MUSTER_E_ADDRESS',
    })
    await expect(peers.start({ peers: ['10.0.0'] })).rejects.toMatchObject({ code: 'MUSTER_E_ADDRESS' })
  })

  it('a node remembers a peer across restarts only after a successful connection to that peer', async () => {
    const b = await peers.start()
    const a = await peers.start({ peers: [b.address] })
    await vi.waitFor(() => expect(connectedTo(a)).toEqual(ids(b)), SOON)
    a.network.dial('12D3KooWLPwjdiBPdzh6tbB21ZBoCxPfxhzf64Thaaz1ZHTBrj9R' as NodeId, ['/ip4/127.0.0.1/tcp/9'])
    const known = a.network.knownPeers()
    expect(known).toEqual([{ id: b.id, addresses: b.network.addresses().map(String) }])
    await a.network.stop()
    const again = await peers.start({ rememberedPeers: known })
    await vi.waitFor(() => expect(connectedTo(again)).toEqual(ids(b)), SOON)
    expect(again.network.knownPeers()).toEqual(known)
  })

  it('a node remembers the resolved IP address of a peer that is configured by host name, so that the node can reconnect without DNS', async () => {
    const b = await peers.start({ listen: ['0.0.0.0:0'] })
    const port = b.network.addresses()[0]?.getComponents()[1]?.value
    const a = await peers.start({ peers: [`localhost:${port}`] })
    const reached = `/ip4/127.0.0.1/tcp/${port}`
    await vi.waitFor(() => expect(a.network.knownPeers()[0]?.addresses).toContain(reached), SOON)
  })

  it('mesh addresses are neither announced nor dialled', async () => {
    const reported: string[][] = []
    const a = await peers.start({
      isClusterInternal: (ip) => ip === '127.0.0.2',
      listen: ['127.0.0.1:0', '127.0.0.2:0'],
      onAddresses: (addresses) => reported.push(addresses.map(String)),
    })
    expect(reported).toEqual([a.network.addresses().map(String)])
    expect(reported[0]).toHaveLength(1)
    const b = await peers.start({ listen: ['127.0.0.2:0'] })
    const port = b.network.addresses()[0]?.getComponents()[1]?.value
    a.network.dial(b.id, [`/ip4/127.0.0.2/tcp/${port}`])
    const others = [await peers.start(), await peers.start()]
    for (const other of others) {
      a.network.dial(other.id, [`/ip4/127.0.0.1/tcp/${other.address.split(':')[1]}`])
      await vi.waitFor(() => expect(connectedTo(a)).toContain(other.id), SOON)
    }
    expect(connectedTo(a)).toEqual(ids(...others))
  })

  it('stopping a node ends its pending DHT lookup and closes its connections', async () => {
    const a = await peers.start({ dht: true })
    const b = await peers.start({ dht: true, peers: [a.address, '127.0.0.1:9'] })
    await vi.waitFor(() => expect(connectedTo(a)).toEqual(ids(b)), SOON)
    a.network.publish('/muster/leader/x', bytes('x'))
    const lookup = b.network.lookup('/muster/leader/y')
    for (let i = 0; i < 50; i++) b.network.send(a.id, new Uint8Array(MESSAGE_BYTES_MAX))
    await b.network.stop()
    expect(await lookup).toEqual([])
    await vi.waitFor(() => expect(connectedTo(a)).toEqual([]), SOON)
    b.network.send(a.id, bytes('after the end'))
    b.network.dial(a.id, [`/ip4/127.0.0.1/tcp/${a.address.split(':')[1]}`])
    await b.network.stop()
  })

  it('no log entry, metric or problem contains the pre-shared key', async () => {
    const output: unknown[] = []
    const a = await peers.start({
      token: 171,
      peers: ['127.0.0.1:9'],
      log: (...all) => output.push(all),
      count: (...all) => output.push(all),
    })
    await vi.waitFor(() => expect(output.length).toBeGreaterThan(0), SOON)
    const all = JSON.stringify([output, a.network.problems(), a.network.knownPeers()])
    const psk = Buffer.from(pskOf(171))
    for (const encoding of ['hex', 'base64', 'base64url'] as const) {
      expect(all).not.toContain(psk.toString(encoding).slice(0, 16))
    }
  })
})
