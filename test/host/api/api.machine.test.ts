import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, existsSync, statSync, writeFileSync } from 'node:fs'
import { createServer, request } from 'node:http'
import { connect } from 'node:net'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { nodeId } from '../../../src/core/base/ids.ts'
import { connectToDaemon } from '../../../src/host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../../../src/host/api/errors.ts'
import { type LocalApiServer, startLocalApi } from '../../../src/host/api/server.ts'
import { testDirectory } from '../../directories.ts'
import { eventually } from '../../eventually.ts'
import { FakeDaemon, historyOfThree, logEvent, readyStatus } from './fixtures.ts'

let directory: string
let socketPath: string
let daemon: FakeDaemon
let servers: LocalApiServer[]
const failures: unknown[] = []

beforeEach(async () => {
  directory = testDirectory()
  socketPath = join(directory, 'muster.sock')
  daemon = new FakeDaemon()
  servers = []
  failures.length = 0
})
afterEach(async () => {
  for (const server of servers) await server.close()
})

async function start(options: { groupFile?: string } = {}): Promise<LocalApiServer> {
  const onFailure = (error: unknown): unknown => failures.push(error)
  const server = await startLocalApi({
    socketPath,
    view: daemon,
    onFailure,
    groupFile: '/dev/null',
    ...options,
  })
  servers.push(server)
  return server
}

function send(
  method: string,
  path: string,
  body?: string | Uint8Array,
): Promise<{ status: number; type: string | undefined; text: string }> {
  return new Promise((resolve, reject) => {
    const sent = request({ socketPath, method, path, agent: false }, async (response) => {
      let text = ''
      for await (const chunk of response) text += String(chunk)
      resolve({ status: response.statusCode ?? 0, type: response.headers['content-type'], text })
    })
    sent.on('error', reject)
    sent.end(body)
  })
}

describe('the daemon’s local API', () => {
  it('stops producing a streamed response when the client disconnects', async () => {
    await start()
    let ended = false
    daemon.answers.set('rack-1', async function* () {
      try {
        for (;;) yield 'x'.repeat(10_000)
      } finally {
        ended = true
      }
    })
    const sent = request({ socketPath, path: '/v1/logs', agent: false }).end()
    sent.on('error', () => undefined)
    const [response] = await once(sent, 'response')
    await once(response, 'readable')
    sent.destroy()
    await eventually(() => expect(ended).toBe(true))
  })

  it('serves status, history, traffic and metrics', async () => {
    await start()
    daemon.peers = [{ id: nodeId('12D3KooWBravo'), handshakeS: null, receivedBytes: 2 ** 40, sentBytes: 7 }]
    const client = connectToDaemon(socketPath)
    expect(await client.status()).toEqual(readyStatus())
    expect(await client.history()).toEqual(historyOfThree())
    expect(await client.traffic()).toEqual(daemon.peers)
    expect(await send('GET', '/metrics')).toEqual({
      status: 200,
      type: 'text/plain; version=0.0.4; charset=utf-8',
      text: 'muster_ready 1\n',
    })
  })

  it('forwards guarded-command requests to the daemon, and rejects invalid ones with 400', async () => {
    await start()
    const client = connectToDaemon(socketPath)
    const process = '77 12345'
    daemon.guardedCommandAnswers.push({ ok: false, message: 'not yet', hint: null, later: true })
    expect(await client.beginGuardedCommand({ attempt: 7, process, reboots: true })).toMatchObject({
      later: true,
    })
    await client.endGuardedCommand({ process, code: 3 })
    await client.cancelGuardedCommand({ attempt: 7 })
    expect(daemon.guardedCommandReports).toEqual([
      { attempt: 7, process, reboots: true },
      { process, code: 3 },
      { cancelled: 7 },
    ])
    for (const [path, body] of [
      ['begin', { attempt: 7, process: '77', reboots: true }],
      ['begin', { attempt: -1, process, reboots: true }],
      ['cancel', {}],
      ['over', { process, code: 256 }],
    ] as const) {
      expect(await send('POST', `/v1/errand/${path}`, JSON.stringify(body))).toMatchObject({ status: 400 })
    }
    expect(daemon.guardedCommandReports).toHaveLength(3)
  })

  it('answers a backup request with 400 if the backup name is missing or invalid, and with 409 if the network token is malformed', async () => {
    await start()
    expect(await send('POST', '/v1/backups/open', '{}')).toMatchObject({ status: 400 })
    expect(await send('POST', '/v1/backups', '{"name": 7}')).toMatchObject({ status: 400 })
    const asked = { from: 'first', token: 'muster1nonsense' }
    const { status, text } = await send('POST', '/v1/backups/open', JSON.stringify(asked))
    expect([status, JSON.parse(text)]).toEqual([
      409,
      { ok: false, message: expect.stringContaining('the token cannot be read'), hint: expect.any(String) },
    ])
  })

  it('forwards commands to the daemon and returns their results', async () => {
    await start()
    const client = connectToDaemon(socketPath)
    expect(await client.adopt()).toEqual({ ok: true, message: 'done', hint: null, later: false })
    daemon.answer = { ok: false, message: 'not blocked', hint: null, later: false }
    expect(await client.reset()).toEqual({
      ok: false,
      message: 'not blocked',
      hint: null,
      later: false,
    })
    expect(daemon.commands).toEqual(['adopt', 'reset'])
    const by = { who: 'a controller', why: null, operator: null, once: { name: 'wish 7', index: 12 } }
    await client.order({ verb: 'rollout', to: 'pause' }, by)
    expect(daemon.orders).toEqual([{ command: { verb: 'rollout', to: 'pause' }, by }])
  })

  it('accepts a command with a chunked body, or with no body as `curl -X POST` sends it', async () => {
    await start()
    const head = 'POST /v1/commands/adopt HTTP/1.1\r\nHost: muster\r\nConnection: close\r\n'
    for (const rest of ['\r\n', 'Transfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n']) {
      const socket = connect(socketPath)
      socket.end(head + rest)
      expect(String(await socket.setEncoding('utf8').toArray())).toMatch(/^HTTP\/1.1 200 /)
    }
    expect(daemon.commands).toEqual(['adopt', 'adopt'])
  })

  it('opens no event stream for a HEAD request', async () => {
    await start()
    expect(await send('HEAD', '/v1/events')).toMatchObject({ status: 200, text: '' })
    expect(daemon.listeners).toBe(0)
  })

  it('streams events to every client, and unsubscribes clients that disconnect', async () => {
    await start()
    const ends = [new AbortController(), new AbortController()]
    const streams = ends.map(({ signal }) => connectToDaemon(socketPath).events(signal))
    for (const stream of streams) {
      expect((await stream.next()).value).toMatchObject({ event: 'events.opened' })
    }
    daemon.emit(logEvent('plan.committed', { index: 7 }))
    for (const stream of streams) {
      expect((await stream.next()).value).toEqual(logEvent('plan.committed', { index: 7 }))
    }
    for (const end of ends) end.abort()
    for (const stream of streams) expect((await stream.next()).done).toBe(true)
    await eventually(() => expect(daemon.listeners).toBe(0))
  })

  it('drops events for a slow event stream client instead of buffering them all, and tells that client about the loss', async () => {
    await start()
    const slow = connect(socketPath)
    await once(slow, 'connect')
    slow.pause()
    slow.write('GET /v1/events HTTP/1.1\r\nHost: muster\r\n\r\n')
    await eventually(() => expect(daemon.listeners).toBe(1))
    const before = process.memoryUsage().arrayBuffers
    const text = 'x'.repeat(1_000)
    for (let round = 0; round < 100; round++) {
      for (let n = 0; n < 1_000; n++) daemon.emit(logEvent('noise', { text }))
      await new Promise((resolve) => setImmediate(resolve))
    }
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(20_000_000)
    let received = ''
    slow.on('data', (chunk) => {
      received += String(chunk)
      if (received.includes('events.missed')) return
      daemon.emit(logEvent('another'))
    })
    slow.resume()
    await eventually(() => expect(received).toContain('"event":"events.missed"'))
    slow.destroy()
    await eventually(() => expect(daemon.listeners).toBe(0))
  })
})

describe('the daemon’s local API server', () => {
  it('returns 404 for an unknown path or method', async () => {
    await start()
    for (const [method, path] of [
      ['GET', '/'],
      ['GET', '/v1/commands/adopt'],
      ['POST', '/v1/status'],
      ['POST', '/v1/commands/explode'],
      ['GET', '/v1/../../etc/passwd'],
    ] as const) {
      const { status, text } = await send(method, path)
      expect(status, path).toBe(404)
      expect(JSON.parse(text).error).toMatchObject({ code: 'MUSTER_E_API_NOT_FOUND' })
    }
  })

  it('rejects a request body that is not JSON, has unknown fields or is too large', async () => {
    await start()
    for (const body of ['{', '[]', 'null', '"adopt"', '{"force":true}', '\xff']) {
      const { status, text } = await send('POST', '/v1/commands/reset', body)
      expect(status, body).toBe(400)
      expect(JSON.parse(text).error.code).toBe('MUSTER_E_API_BODY')
    }
    const { status, text } = await send('POST', '/v1/commands/reset', ' '.repeat(70_000))
    expect(status).toBe(413)
    expect(JSON.parse(text).error.code).toBe('MUSTER_E_API_TOO_LARGE')
    expect(daemon.commands).toEqual([])
  })

  it('still answers requests after a client sends random bytes', async () => {
    await start()
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 400 }), async (junk) => {
        const socket = connect(socketPath)
        await once(socket, 'connect')
        socket.on('error', () => undefined)
        socket.end(junk)
        socket.resume()
        await once(socket, 'close')
      }),
      { numRuns: 40 },
    )
    expect((await connectToDaemon(socketPath).status()).apiVersion).toBe('muster/v1')
    expect(daemon.commands).toEqual([])
  })

  it('returns 500 for an internal error without revealing details', async () => {
    await start()
    daemon.status = () => {
      throw new Error('detail that stays here')
    }
    const { status, text } = await send('GET', '/v1/status')
    expect(status).toBe(500)
    expect(text).not.toContain('detail')
    expect(failures).toHaveLength(1)
    await expect(connectToDaemon(socketPath).status()).rejects.toMatchObject({
      code: 'MUSTER_E_API_INTERNAL',
    })
  })
})

describe('the Unix socket of the daemon’s local API', () => {
  it('is accessible only to its owner', async () => {
    await start()
    expect(statSync(socketPath).mode & 0o777).toBe(0o600)
  })

  it('is also accessible to the group muster, if that group exists', async () => {
    const groupFile = join(directory, 'group')
    writeFileSync(groupFile, 'root:x:0:\nmusterers:x:7:\nmuster:x:4242:alice,bob\n')
    await start({ groupFile })
    expect(statSync(socketPath)).toMatchObject({ gid: 4242, uid: 0 })
    expect(statSync(socketPath).mode & 0o777).toBe(0o660)
  })

  it('is replaced if a killed daemon left it behind', async () => {
    const script = `
      import { startLocalApi } from '${join(process.cwd(), 'src/host/api/server.ts')}'
      await startLocalApi({ socketPath: '${socketPath}', view: { featureRoutes: () => [] } })
      console.log('listening')
    `
    const dead = spawn(process.execPath, ['--input-type=module', '--eval', script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    await once(dead.stdout, 'data')
    dead.kill('SIGKILL')
    await once(dead, 'exit')
    expect(existsSync(socketPath)).toBe(true)
    await expect(connectToDaemon(socketPath).status()).rejects.toBeInstanceOf(NoDaemonError)
    await start()
    expect((await connectToDaemon(socketPath).status()).self.name).toBe('rack-1')
  })

  it('cannot be taken over by a second daemon while the first is running', async () => {
    await start()
    await expect(start()).rejects.toMatchObject({
      code: 'MUSTER_E_SOCKET_IN_USE',
      message: expect.stringContaining(socketPath),
    })
    expect((await connectToDaemon(socketPath).status()).self.name).toBe('rack-1')
  })

  it('is not created if a regular file exists at the socket path, and that file is left intact', async () => {
    writeFileSync(socketPath, 'precious')
    await expect(start()).rejects.toMatchObject({ code: 'MUSTER_E_SOCKET' })
    expect(statSync(socketPath).size).toBe(8)
  })

  it('is removed, and its connections closed, when the daemon stops', async () => {
    const server = await start()
    const stream = connectToDaemon(socketPath).events(new AbortController().signal)
    await stream.next()
    await server.close()
    servers = []
    expect(existsSync(socketPath)).toBe(false)
    await expect(stream.next().then((result) => result.done)).resolves.toBe(true)
    await eventually(() => expect(daemon.listeners).toBe(0))
  })

  it('causes a start-up error that suggests --socket if no socket can be created at the configured path', async () => {
    socketPath = '/proc/muster.sock'
    await expect(start()).rejects.toMatchObject({
      code: 'MUSTER_E_SOCKET',
      hint: expect.stringContaining('--socket'),
    })
  })
})

describe('the client of the daemon’s local API', () => {
  it('fails with an error that names the socket path and suggests `muster up` if no daemon is running', async () => {
    const error = await connectToDaemon(socketPath)
      .status()
      .catch((reason: unknown) => reason)
    expect(error).toBeInstanceOf(NoDaemonError)
    expect(error).toMatchObject({
      message: expect.stringContaining(socketPath),
      hint: expect.stringContaining('muster up'),
    })
  })

  it('fails with MUSTER_E_API_DENIED if the user has no permission to open the daemon’s socket', async () => {
    await start()
    chmodSync(directory, 0o755)
    const script = `
      import { connectToDaemon } from '${join(process.cwd(), 'src/host/api/client.ts')}'
      process.setuid(65534)
      await connectToDaemon('${socketPath}').status().catch((error) => console.log(error.code))
    `
    const child = spawn(process.execPath, ['--input-type=module', '--eval', script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    const [output] = await once(child.stdout, 'data')
    expect(String(output).trim()).toBe('MUSTER_E_API_DENIED')
  })

  it('fails with MUSTER_E_API_ANSWER if the daemon’s status response does not match the expected schema', async () => {
    let answer = ''
    const server = createServer((_, response) => response.end(answer)).listen(socketPath)
    await once(server, 'listening')
    try {
      const strange = ['', 'hello', '{}', '[]', JSON.stringify({ ...readyStatus(), apiVersion: 'muster/v9' })]
      const { waitingFor, ...without } = readyStatus()
      expect(waitingFor).toEqual([])
      for (const text of [...strange, JSON.stringify(without)]) {
        answer = text
        const error = await connectToDaemon(socketPath)
          .status()
          .catch((reason: unknown) => reason)
        expect(error, text).toBeInstanceOf(DaemonApiError)
        expect(error).toMatchObject({ code: 'MUSTER_E_API_ANSWER' })
      }
      answer = JSON.stringify({ ...readyStatus(), added: 'later' })
      expect((await connectToDaemon(socketPath).status()).self.name).toBe('rack-1')
    } finally {
      server.close()
    }
  })
})
