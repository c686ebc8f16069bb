/** Real faults for tests of timeouts and fallbacks. Each is undone when the test ends. */
import { once } from 'node:events'
import { connect, createServer, type NetConnectOpts, type Socket } from 'node:net'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'
import { onTestFinished, vi } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { putFile, testDirectory } from '../../directories.ts'

/** Fakes the timers, including `AbortSignal.timeout`. Sockets, files and child processes keep working. */
export function useFakeClock(): void {
  vi.useFakeTimers({
    toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'performance'],
    fakeNodeBuiltins: true,
  })
  const timeout = vi.spyOn(AbortSignal, 'timeout').mockImplementation((ms) => {
    const controller = new AbortController()
    setTimeout(() => controller.abort(new DOMException('the operation timed out', 'TimeoutError')), ms)
    return controller.signal
  })

  onTestFinished(() => {
    timeout.mockRestore()
    vi.useRealTimers()
  })
}

/** Returns the error of a promise that must fail. Call it before advancing the clock, so that the error is handled. */
export const failureOf = (promise: Promise<unknown>): Promise<unknown> =>
  promise.then(
    () => Promise.reject(new Error('the operation succeeded')),
    (error: unknown) => error,
  )

export interface HungServer {
  readonly port: number
  /** Resolves when the first client has sent something. */
  readonly asked: Promise<void>
  /** Resolves when the first client has closed its connection. */
  readonly closed: Promise<void>
}

/** Starts a server that accepts connections and never responds. */
export async function startHungServer(): Promise<HungServer> {
  const asked = Promise.withResolvers<void>()
  const closed = Promise.withResolvers<void>()
  const sockets: Socket[] = []
  const server = createServer((socket) => {
    sockets.push(socket)
    socket.on('error', () => undefined)
    socket.on('data', () => asked.resolve())
    socket.on('close', () => closed.resolve())
  })

  onTestFinished(() => {
    for (const socket of sockets) socket.destroy()
    server.close()
  })
  return { port: await listenOnLoopback(server), asked: asked.promise, closed: closed.promise }
}

const FROZEN_LISTENER = `
const { parentPort, workerData } = require('node:worker_threads')
const server = require('node:net').createServer()
server.listen({ ...workerData, backlog: 1 }, () => {
  parentPort.postMessage(server.address().port)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
})`

/**
 * Starts a listener whose backlog is full, and returns its port. The kernel then drops TCP connection attempts, as a
 * firewall does.
 * @param path makes it listen on this Unix socket instead
 */
export async function startFrozenListener(path?: string): Promise<number> {
  const workerData = path === undefined ? { host: '127.0.0.1', port: 0 } : { path }
  const worker = new Worker(FROZEN_LISTENER, { eval: true, workerData, execArgv: [] })
  onTestFinished(async () => void (await worker.terminate()))
  const [port] = await once(worker, 'message')

  // Linux queues one connection more than the backlog.
  const target: NetConnectOpts = path === undefined ? { host: '127.0.0.1', port } : { path }
  for (const socket of [connect(target), connect(target)].map((each) => each.on('error', () => undefined))) {
    onTestFinished(() => void socket.destroy())
    if (socket.connecting) await once(socket, 'connect')
  }
  return port
}

/** Leaves only these shell scripts on the PATH, and returns their directory. The scripts see the usual PATH. */
export function useOnlyPrograms(scripts: Readonly<Record<string, string>>): string {
  const directory = testDirectory()
  for (const [name, script] of Object.entries(scripts)) {
    putFile(join(directory, name), `#!/bin/sh\nPATH=/usr/bin:/bin\n${script}\n`, 0o755)
  }

  vi.stubEnv('PATH', directory)
  onTestFinished(() => void vi.unstubAllEnvs())
  return directory
}
