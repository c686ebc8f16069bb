import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { buffer, text } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { run, Screen } from '../../cli/run.ts'
import { eventually } from '../../eventually.ts'
import { listen } from '../../host/base/outbound/tinyproxy.ts'
import { type Site, startSite } from './site.ts'

const serve = (handle: (socket: Socket) => unknown): Promise<number> =>
  listen(createServer({ allowHalfOpen: true }, (socket) => handle(socket.on('error', () => undefined))))

async function forward(site: Site, target: string) {
  const [stdout, stderr, stop] = [new Screen(), new Screen(), new AbortController()]
  const ended = site.muster(`operator forward ${target}`, { stdout, stderr, leaving: stop.signal })
  onTestFinished(async () => {
    stop.abort()
    expect((await ended).code).toBe(0)
  })
  await eventually(() => expect(stderr.text).not.toBe(''))
  expect(stdout.text, stderr.text).toMatch(/^127\.0\.0\.1:\d+\n$/)
  return { stderr, open: () => connect(Number(stdout.text.split(':')[1]), '127.0.0.1') }
}

function addService({ objects }: Site, name: string, spec: object, pods: readonly object[] = []): void {
  const ports = [
    { port: 80, protocol: 'TCP', targetPort: 'http' },
    { port: 53, protocol: 'UDP', targetPort: 53 },
  ]
  objects.set(`/api/v1/namespaces/shop/services/${name}`, {
    spec: { selector: { app: name }, ports, ...spec },
  })
  objects.set(`/api/v1/namespaces/shop/pods?labelSelector=app=${name}`, { items: pods })
}

const pod = (containerPort: number, status: string): object => ({
  metadata: { name: 'web' },
  spec: { containers: [{ ports: [{ name: 'http', containerPort }] }] },
  status: { podIP: '127.0.0.1', conditions: [{ type: 'Ready', status }] },
})

it('`muster forward` delivers an 8 MiB reply after the client half-closes the connection, and the daemon logs who opened the tunnel', async () => {
  const site = await startSite()
  const port = await serve((socket) => {
    const chunks: Buffer[] = []
    socket
      .on('data', (chunk: Buffer) => chunks.push(chunk))
      .once('end', () => socket.end(Buffer.concat(chunks)))
  })
  const { open } = await forward(site, `rack-2:${port}`)
  site.log.mockClear()
  const sent = randomBytes(8 * 1024 * 1024)
  expect((await buffer(open().end(sent))).equals(sent)).toBe(true)
  expect(site.log.mock.calls).toEqual([
    [
      'info',
      'access.forward',
      { key: site.keys.operator.id, by: expect.stringContaining('@'), target: `rack-2:${port}` },
    ],
  ])
})

it('`muster forward` reaches the named port of a Service’s ready pod', async () => {
  const site = await startSite()
  const [starting, ready] = [
    await serve((socket) => socket.end('starting')),
    await serve((socket) => socket.end('ready')),
  ]
  addService(site, 'web', {}, [pod(starting, 'False'), pod(ready, 'True')])
  expect(await text((await forward(site, 'svc/web:80 -n shop')).open())).toBe('ready')
})

it('`muster forward` refuses a target that is neither a cluster machine nor a Service with a ready pod, and refuses callers with a reader key', async () => {
  const site = await startSite()
  let connections = 0
  const port = await serve(() => connections++)
  addService(site, 'external', { type: 'ExternalName', externalName: 'localhost' }, [pod(port, 'True')])
  addService(site, 'manual', { selector: null, clusterIP: '127.0.0.1' })
  addService(site, 'empty', { clusterIP: '127.0.0.1' })
  for (const [target, code, message] of [
    [`127.0.0.1:${port}`, 1, 'has no machine named 127.0.0.1'],
    [`localhost:${port}`, 1, 'has no machine named localhost'],
    [`rack-1:${port}`, 1, 'ECONNREFUSED'],
    [`rack-3:${port}`, 1, 'rack-3 is unreachable'],
    ['svc/external:80', 1, 'does not select pods'],
    ['svc/manual:80', 1, 'does not select pods'],
    ['svc/empty:80', 1, 'has no ready pod'],
    ['svc/empty:53', 1, 'its TCP ports are: 80\n'],
    ['svc/missing:80', 1, 'shop/missing does not exist'],
    ['svc/..:80', 2, 'is not a valid target'],
    ['rack-2', 2, 'is not a valid target'],
    ['rack-2:65536', 2, 'is not a valid target'],
    [`rack-2:${port} --port ssh`, 2, 'is not a port number'],
  ] as const)
    expect(await site.muster(`operator forward ${target} -n shop`)).toEqual({
      code,
      stdout: '',
      stderr: expect.stringContaining(message),
    })
  expect((await site.muster(`reader forward rack-2:${port}`)).stderr).toContain('with a read-only key')
  expect((await run(['forward', `rack-2:${port}`])).stderr).toContain('needs a remote cluster')
  expect(connections).toBe(0)
  expect((await site.muster(`operator forward rack-2:${port} --port ${port}`)).stderr).toContain('EADDRINUSE')
})

it('`muster forward` closes both ends of a tunnel when the operator key is removed, and explains why new connections fail', async () => {
  const site = await startSite()
  const accepted: Socket[] = []
  const port = await serve((socket) => accepted.push(socket.pipe(socket)))
  const { open, stderr } = await forward(site, `rack-2:${port}`)
  const session = open()
  session.write('hello')
  await once(session, 'data')
  site.member.authorize({})
  await once(session, 'close')
  await eventually(() => expect(accepted.map(({ closed }) => closed)).toEqual([true, true]))
  expect(await text(open())).toBe('')
  expect(stderr.text).toContain('or was removed')
})
