import { createServer } from 'node:https'
import { text } from 'node:stream/consumers'
import { onTestFinished } from 'vitest'
import { createAuthority, sign } from '../../lab/kubernetes/pki.ts'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import type { FakeKubernetes } from '../../sim/volumes/kubernetes.ts'
import type { KubernetesApiError } from '../../src/host/distribution/kubernetes/api-error.ts'

/** Serves the fake Kubernetes API over HTTPS, and returns a kubeconfig for it. */
export async function serveKubernetes(kubernetes: FakeKubernetes): Promise<string> {
  const authority = await createAuthority('volumes')
  const { crt, key } = await sign(authority, {
    commonName: 'test',
    hosts: ['127.0.0.1'],
    uses: ['server', 'client'],
  })
  const server = createServer({ cert: crt, key }, (request, response) => {
    text(request)
      .then((body) => kubernetes.handle(request.method ?? '', request.url ?? '', JSON.parse(body || 'null')))
      .then(
        (result) => response.end(JSON.stringify(result)),
        ({ status }: KubernetesApiError) => response.writeHead(status ?? 500).end('{}'),
      )
  })
  onTestFinished(() => server.close().closeAllConnections())
  const port = await listenOnLoopback(server)
  const cluster = {
    server: `https://127.0.0.1:${port}`,
    'certificate-authority-data': btoa(authority.crt),
  }
  const user = { 'client-certificate-data': btoa(crt), 'client-key-data': btoa(key) }
  return JSON.stringify({ clusters: [{ cluster }], users: [{ user }] })
}
