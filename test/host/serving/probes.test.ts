import { createServer, type Socket } from 'node:net'
import { expect, it, vi } from 'vitest'
import { freePort } from '../../../lab/machines/free-port.ts'
import { failedOutcome, PASSED } from '../../../src/core/serving/verdict.ts'
import { probeEntryPoint, probeTcp, sendFullSize } from '../../../src/host/serving/probes.ts'
import { startFrozenListener, startHungServer, useFakeClock } from '../base/faults.ts'
import { listen } from '../base/outbound/tinyproxy.ts'

const host = '127.0.0.1'

it('a probe names the cause if the port stays closed', async () => {
  const port = await freePort()
  expect(await probeTcp({ host, port })).toEqual(
    failedOutcome(`cannot connect to ${host} port ${port} (ECONNREFUSED)`),
  )
})

it('a probe fails after two timeouts of two seconds if packets are dropped', async () => {
  const port = await startFrozenListener()
  useFakeClock()
  const outcome = probeTcp({ host, port })
  await vi.advanceTimersByTimeAsync(4_000)
  expect(await outcome).toEqual(failedOutcome(`cannot connect to ${host} port ${port} (timeout)`))
})

it('a probe passes if a Service routes only its last retry to a working pod', async () => {
  const firstAttempt = Promise.withResolvers<void>()
  let connections = 0
  const server = createServer((socket) => {
    firstAttempt.resolve()
    socket.on('error', () => undefined).resume()
    if (++connections === 7) socket.end()
  })
  const port = await listen(server)

  useFakeClock()
  const outcome = probeTcp({ host, port }, sendFullSize)
  await firstAttempt.promise
  await vi.advanceTimersByTimeAsync(2_000)
  expect(await outcome).toEqual(PASSED)
  await vi.advanceTimersByTimeAsync(2_000)
})

it('a probe with full-size packets fails, and disconnects, if the server never reacts to them', async () => {
  const hung = await startHungServer()
  useFakeClock()
  const outcome = probeTcp({ host, port: hung.port }, sendFullSize)
  await hung.asked
  await vi.advanceTimersByTimeAsync(4_000)
  expect(await outcome).toMatchObject({ state: 'failed', reason: expect.stringContaining('(timeout)') })
  await hung.closed
})

it('a probe with full-size packets accepts a connection reset as the server’s reaction', async () => {
  const reset = (socket: Socket): Socket => socket.once('data', () => socket.resetAndDestroy())
  expect(await probeTcp({ host, port: await listen(createServer(reset)) }, sendFullSize)).toEqual(PASSED)
})

it.each([
  ['its LAN address', '127.0.0.2', host, '127.0.0.2'],
  ['the load balancer pod', null, '127.0.0.3', '127.0.0.3'],
])(
  'the Ingress check fails if %s refuses, although the Node’s address accepts',
  async (_, lan, pod, refusing) => {
    const { port } = await startHungServer()
    expect(await probeEntryPoint({ host, port, nodePort: port, balancer: { host: pod } }, lan)).toEqual(
      failedOutcome(`cannot connect to ${refusing} port ${port} (ECONNREFUSED)`),
    )
  },
)
