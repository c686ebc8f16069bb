/** Tests the API client against daemons that hang or break off. */

import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { connect, Socket } from 'node:net'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { connectToDaemon, type DaemonClient } from '../../../src/host/api/client.ts'
import { get } from '../../../src/host/api/route.ts'
import { startLocalApi } from '../../../src/host/api/server.ts'
import { joinSockets } from '../../../src/host/api/tunnel.ts'
import { PeerCallError } from '../../../src/host/net/rpc/protocol.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { testDirectory } from '../../directories.ts'
import { failureOf, startFrozenListener, startHungServer, useFakeClock } from '../base/faults.ts'
import { FakeDaemon, logEvent } from './fixtures.ts'

async function startDaemon(respond: (response: ServerResponse, request: IncomingMessage) => unknown) {
  const socketPath = join(testDirectory(), 'muster.sock')
  const server = createServer((request, response) => respond(response, request))
  onTestFinished(() => server.close().closeAllConnections())
  await once(server.listen(socketPath), 'listening')
  return { server, client: connectToDaemon(socketPath) }
}

const TUNNEL_ROUTES = { tunnel: get('/v1/tunnel', 'forward', { isTunnel: true }) }
const LOG_LINE = { at: null, source: 'k3s', level: null, text: 'started', fields: {} }
const breakOffAfter = (text: string) => (response: ServerResponse) =>
  response.write(text, () => response.destroy())

describe('a request to a daemon that hangs', () => {
  it.each([
    ['before its response', () => undefined, (client: DaemonClient) => client.status()],
    [
      'within its response',
      (response: ServerResponse) => response.write('{'),
      (client: DaemonClient) => client.status(),
    ],
    [
      'before opening a tunnel',
      () => undefined,
      (client: DaemonClient) => client.routes(TUNNEL_ROUTES).tunnel(),
    ],
  ])('%s fails after ten seconds, and closes its connection', async (_, respond, send) => {
    const { server, client } = await startDaemon(respond)
    useFakeClock()
    const failure = failureOf(send(client))
    const [, response] = await once(server, 'request')
    const closed = once(response, 'close')
    await new Promise(setImmediate)

    await vi.advanceTimersByTimeAsync(10_000)
    expect(await failure).toMatchObject({
      code: 'MUSTER_E_API_TIMEOUT',
      message: 'the daemon did not answer within 10 s',
    })
    await closed
  })

  it('fails with the caller’s reason if the caller cancels it', async () => {
    const { server, client } = await startDaemon(() => undefined)
    const cancel = new AbortController()
    const failure = failureOf(client.status(cancel.signal))
    await once(server, 'request')
    cancel.abort('interrupted')
    expect(await failure).toBe('interrupted')
  })

  it('gives no health report instead of failing, so that the status can be shown without one', async () => {
    const { server, client } = await startDaemon(() => undefined)
    useFakeClock()
    const health = client.health()
    await once(server, 'request')
    await vi.advanceTimersByTimeAsync(10_000)
    expect(await health).toBeNull()
  })
})

describe('a connection that breaks', () => {
  it('within a response counts as an unreachable daemon, also for the health report', async () => {
    const { client } = await startDaemon(breakOffAfter('{'))
    await expect(client.health()).rejects.toMatchObject({
      code: 'MUSTER_E_NO_DAEMON',
      message: 'the connection broke while the daemon was responding',
    })
  })

  it('within a log is an error, so that a partial log does not look complete', async () => {
    const { client } = await startDaemon(breakOffAfter(`${JSON.stringify(LOG_LINE)}\n`))
    await expect(Array.fromAsync(client.logs({}))).rejects.toMatchObject({ code: 'MUSTER_E_NO_DAEMON' })
  })

  it('at the end of a line is an error too', async () => {
    const { server, client } = await startDaemon((response) =>
      response.write(`${JSON.stringify(LOG_LINE)}\n`),
    )
    const lines = client.logs({})
    expect((await lines.next()).value).toEqual(LOG_LINE)
    server.closeAllConnections()
    await expect(lines.next()).rejects.toMatchObject({ code: 'MUSTER_E_NO_DAEMON' })
  })

  it('ends the endless stream of events without an error', async () => {
    const event = logEvent('events.opened')
    const { server, client } = await startDaemon((response) => response.write(`${JSON.stringify(event)}\n`))
    const events = client.events()
    expect((await events.next()).value).toEqual(event)
    server.closeAllConnections()
    expect((await events.next()).done).toBe(true)
  })
})

describe('a log that the daemon fetches from another machine', () => {
  const fixture = useDaemon({ isStarted: true })

  it('ends with that machine’s error, after the lines that have arrived', async () => {
    fixture().daemon.answers.set('rack-2', async function* () {
      yield LOG_LINE
      throw new PeerCallError('MUSTER_E_REFUSED', 'rack-2 is shutting down', 'try again')
    })
    const lines = connectToDaemon(fixture().socket).logs({ node: 'rack-2' })
    expect((await lines.next()).value).toEqual(LOG_LINE)
    await expect(lines.next()).rejects.toMatchObject({ message: 'rack-2 is shutting down' })
  })
})

it('a second daemon does not take over the socket of a daemon that is too busy to accept connections', async () => {
  const socketPath = join(testDirectory(), 'muster.sock')
  await startFrozenListener(socketPath)
  await expect(startLocalApi({ socketPath, view: new FakeDaemon() })).rejects.toMatchObject({
    code: 'MUSTER_E_SOCKET_IN_USE',
  })
})

it('a tunnel closes its target if the client has left while the target was being connected', async () => {
  const server = await startHungServer()
  const target = connect(server.port, '127.0.0.1')
  await once(target, 'connect')
  joinSockets(new Socket().destroy(), target)
  await server.closed
  expect(target.destroyed).toBe(true)
})
