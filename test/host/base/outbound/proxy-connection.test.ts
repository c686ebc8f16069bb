import { once } from 'node:events'
import { connect, createServer, Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { sendRequest } from '../../../../src/host/base/outbound/http-request.ts'
import { connectWithProxyFallback } from '../../../../src/host/base/outbound/proxy-connection.ts'
import { failureOf, startFrozenListener, startHungServer, useFakeClock } from '../faults.ts'
import { listen, PROXY_SOURCE, startTinyproxy } from './tinyproxy.ts'

const { signal } = new AbortController()
const HOUR_MS = 3_600_000

/** Returns everything that the server sends. A connection without any data counts as failed. */
const readWithFallback = (port: number, proxy: string, headStartMs = HOUR_MS): Promise<string> =>
  connectWithProxyFallback({
    target: { host: '127.0.0.1', port },
    env: { HTTPS_PROXY: proxy },
    signal,
    headStartMs,
    async connect(tunnel, cancel) {
      const greeting = await text(tunnel ?? connect({ host: '127.0.0.1', port, signal: cancel }))
      if (greeting === '') throw new Error('no greeting')
      return greeting
    },
    discard: () => undefined,
  })

/** Starts a server that greets only the proxy, and hands every direct connection to `onDirect`. */
const startServerBehindProxy = (onDirect: (socket: Socket) => unknown): Promise<number> =>
  listen(
    createServer((socket) => {
      if (socket.remoteAddress === PROXY_SOURCE) socket.end('hello')
      else onDirect(socket.resume())
    }),
  )

describe('a connection that may fall back to the proxy', () => {
  it('uses the proxy at once if the direct attempt fails', { tags: ['tinyproxy-bin'] }, async () => {
    const port = await startServerBehindProxy((socket) => socket.end())
    expect(await readWithFallback(port, await startTinyproxy())).toBe('hello')
  })

  it('uses the proxy after the head start if the direct attempt hangs, and closes that attempt', {
    tags: ['tinyproxy-bin'],
  }, async () => {
    const directClosed = Promise.withResolvers<unknown>()
    const port = await startServerBehindProxy((socket) => socket.on('close', directClosed.resolve))
    expect(await readWithFallback(port, await startTinyproxy(), 10)).toBe('hello')
    await directClosed.promise
  })

  it('succeeds directly although the proxy setting is unusable', async () => {
    const port = await startServerBehindProxy((socket) => socket.end('direct'))
    expect(await readWithFallback(port, 'socks5://127.0.0.1:1', 0)).toBe('direct')
  })

  it('reports the proxy’s error if both attempts fail', async () => {
    const proxy = await freePort()
    await expect(readWithFallback(await freePort(), `127.0.0.1:${proxy}`)).rejects.toThrow(
      `cannot connect to the proxy 127.0.0.1:${proxy} (HTTPS_PROXY): connection refused`,
    )
  })

  it('disconnects from a hung proxy after five seconds', async () => {
    const proxy = await startHungServer()
    const port = await freePort()
    useFakeClock()
    const failure = failureOf(readWithFallback(port, `127.0.0.1:${proxy.port}`))
    await proxy.asked
    await vi.advanceTimersByTimeAsync(5_000)
    expect(await failure).toMatchObject({
      message: expect.stringMatching(/did not connect to .*: no answer/),
    })
    await proxy.closed
  })

  it('discards the direct connection if it succeeds after the one through the proxy', {
    tags: ['tinyproxy-bin'],
  }, async () => {
    const discarded = Promise.withResolvers<string>()
    const winner = await connectWithProxyFallback({
      target: { host: '127.0.0.1', port: await startServerBehindProxy(() => undefined) },
      env: { HTTPS_PROXY: await startTinyproxy() },
      signal,
      headStartMs: 0,
      connect: (tunnel, cancel) => (tunnel ? text(tunnel) : once(cancel, 'abort').then(() => 'direct')),
      discard: discarded.resolve,
    })
    expect([winner, await discarded.promise]).toEqual(['hello', 'direct'])
  })
})

describe('an outbound HTTP request', () => {
  const request = (url: string, env = {}): Promise<unknown> =>
    failureOf(sendRequest(new URL(url), { headers: {}, signal }, { caFile: null, env }))

  it('names a proxy that drops packets after eight seconds', async () => {
    const proxy = await startFrozenListener()
    useFakeClock()
    const failure = request('http://127.0.0.1:1/', { HTTP_PROXY: `127.0.0.1:${proxy}` })
    await vi.advanceTimersByTimeAsync(8_000)
    expect(await failure).toMatchObject({
      message: `cannot connect to the proxy 127.0.0.1:${proxy} (HTTP_PROXY): no answer`,
    })
  })

  it('disconnects from a proxy that opens no tunnel within 30 seconds', async () => {
    const proxy = await startHungServer()
    useFakeClock()
    const failure = request('https://127.0.0.1:1/', { HTTPS_PROXY: `127.0.0.1:${proxy.port}` })
    await proxy.asked
    await vi.advanceTimersByTimeAsync(30_000)
    expect(await failure).toMatchObject({
      message: expect.stringMatching(/did not connect to .*: no answer/),
    })
    await proxy.closed
  })

  it('disconnects from a server that stays silent', async () => {
    const server = await startHungServer()
    // A fake clock does not reach the idle timers of sockets, so shorten them.
    const { setTimeout: setIdleTimeout } = Socket.prototype
    const shortened = vi.spyOn(Socket.prototype, 'setTimeout').mockImplementation(function (
      this: Socket,
      ms,
      callback,
    ) {
      return setIdleTimeout.call(this, ms / 1_000, callback)
    })
    onTestFinished(() => shortened.mockRestore())

    expect(await request(`http://127.0.0.1:${server.port}/`)).toMatchObject({ message: 'no answer' })
    await server.closed
  })
})
