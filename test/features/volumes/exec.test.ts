import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { type WebSocket, WebSocketServer } from 'ws'
import { createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import { execInContainer } from '../../../src/features/volumes/kubernetes/exec.ts'

const authority = await createAuthority('exec')
const { crt, key } = await sign(authority, {
  commonName: 'test',
  hosts: ['127.0.0.1'],
  uses: ['server', 'client'],
})

/** Runs a command against a fake API server that requires a client certificate, and has only the pod shop/db. */
async function exec(
  serve: (socket: WebSocket, url: string) => void,
  { name = 'db', signal = new AbortController().signal } = {},
): Promise<void> {
  const server = createServer({ ca: authority.crt, cert: crt, key, requestCert: true }).listen(0, '127.0.0.1')
  // The server closes only after the client has disconnected.
  onTestFinished(async () => void (await once(server.close(), 'close')))
  const sockets = new WebSocketServer({ server, path: '/api/v1/namespaces/shop/pods/db/exec' })
  sockets.on('connection', (socket, { url = '' }) => serve(socket, url))
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const cluster = { server: `https://127.0.0.1:${port}`, 'certificate-authority-data': btoa(authority.crt) }
  const user = { 'client-certificate-data': btoa(crt), 'client-key-data': btoa(key) }
  const kubeconfig = JSON.stringify({ clusters: [{ cluster }], users: [{ user }] })
  return await execInContainer(
    kubeconfig,
    { namespace: 'shop', name, container: 'main' },
    'false | true',
    signal,
  )
}

const result = (status: string, message = ''): Buffer =>
  Buffer.from(`\x03${JSON.stringify({ status, message })}`)

it('muster’s pod exec client runs a shell command with pipefail, and ignores its output', async () => {
  let request: string[] = []
  await exec((socket, url) => {
    request = [socket.protocol, ...new URLSearchParams(url.split('?')[1]).getAll('command')]
    socket.send(Buffer.from([3]))
    socket.send(Buffer.alloc(11, 1))
    socket.send(Buffer.alloc(70_000, 2))
    socket.send(result('Success').subarray(0, 5), { fin: false })
    socket.send(result('Success').subarray(5))
    socket.close()
  })
  expect(request).toEqual(['v4.channel.k8s.io', 'sh', '-c', expect.any(String), 'false | true'])
  const run = (command: string) => spawnSync('sh', [...request.slice(2, -1), command]).status
  expect([run('false | true'), run('true | true')]).toEqual([1, 0])
})

it('muster’s pod exec client reports a failed command’s exit code without revealing the command line', async () => {
  const failure = result('Failure', 'error executing command [dump --password=x], exit code 3')
  await expect(exec((socket) => socket.send(failure))).rejects.toThrow(/in db: exit code 3$/)
})

it('muster’s pod exec client fails if the connection closes before the command’s exit status arrives', async () => {
  await expect(exec((socket) => socket.close())).rejects.toThrow('the connection')
})

it('muster’s pod exec client reports the HTTP status if the API server rejects the request', async () => {
  await expect(exec(() => undefined, { name: 'other' })).rejects.toThrow('status 400')
})

it('muster’s pod exec client rejects an oversized WebSocket message', async () => {
  await expect(exec((socket) => socket.send(Buffer.alloc(1024 ** 2 + 1)))).rejects.toThrow('payload size')
})

it('muster’s pod exec client fails with an abort error if the caller aborts, whether before or after the WebSocket handshake', async () => {
  const controller = new AbortController()
  const { signal } = controller
  await expect(exec(() => controller.abort(), { signal })).rejects.toThrow('aborted')
  await expect(exec(() => undefined, { signal })).rejects.toThrow('aborted')
})
