/** Starts a server with the real remote API and access feature, a fake Kubernetes API, and a remote CLI client. */

import { createServer } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { TLSSocket } from 'node:tls'
import { expect, vi } from 'vitest'
import { kubeconfig, writePrivate } from '../../../lab/k0s/pki.ts'
import { createAuthority, sign } from '../../../lab/kubernetes/pki.ts'
import type { NodeId } from '../../../src/core/base/ids.ts'
import { accessFeature } from '../../../src/features/access/feature.ts'
import { SYSTEM_CLOCK } from '../../../src/host/base/clock.ts'
import type { WriteLog } from '../../../src/host/base/log/log.ts'
import { laptop, startMember } from '../../cli/remote-member.ts'
import { testDirectory } from '../../directories.ts'
import { membersIn, node } from '../../host/api/fixtures.ts'
import { listen } from '../../host/base/outbound/tinyproxy.ts'

/** The client has the contexts `operator` and `reader`. Only rack-2 has 127.0.0.1, where test servers listen. */
export async function startSite(kind: 'k3s' | 'k0s' = 'k3s') {
  const directory = testDirectory()
  const ca = await createAuthority('ca')
  writePrivate(join(directory, 'server/tls/client-ca.crt'), ca.crt)
  writePrivate(join(directory, 'server/tls/client-ca.key'), ca.key)
  const hosts = ['127.0.0.1', 'kubernetes.default']
  const admin = await sign(ca, { commonName: 'admin', hosts, uses: ['server', 'client'] })
  const objects = new Map<string, unknown>()
  const api = createServer(
    { cert: admin.crt, key: admin.key, ca: ca.crt, requestCert: true },
    async (request, response) => {
      const path = decodeURIComponent(request.url ?? '').replace(/[?&](limit|resourceVersion)=\d+/, '')
      const posted = JSON.parse((await text(request)) || 'null')
      if (posted) objects.set(`${path}/${posted.metadata.name}`, posted)
      const found =
        path === '/whoami'
          ? (request.socket as TLSSocket).getPeerCertificate().subject
          : (posted ?? objects.get(path))
      response.writeHead(found ? 200 : 404).end(JSON.stringify(found ?? {}))
    },
  )
  const server = `https://127.0.0.1:${await listen(api)}`
  const adminKubeconfig = vi.fn(async () => kubeconfig(server, ca.crt, admin))
  const nodes = [
    node(0, { address: '127.0.0.2' }),
    node(1, { address: '127.0.0.1' }),
    node(2, { address: '127.0.0.3', alive: false }),
  ]
  const log = vi.fn<WriteLog>()
  const { routes = [] } = accessFeature({
    self: node(0).id as NodeId,
    members: () => membersIn({ nodes }),
    distribution: () => ({ kind, index: 1 }),
    kubeconfig: adminKubeconfig,
    datastore: { kubeconfig: adminKubeconfig },
    config: { k3s: { dataDirectory: directory } },
    clock: { ...SYSTEM_CLOCK, monotonic: () => 0 },
    log,
  })
  const member = await startMember()
  const serve = async (served: typeof routes): Promise<void> => {
    member.daemon.featureRoutes = () => [...served]
    await member.stop()
    await member.listenAgain()
  }
  await serve(routes)
  const { type, newKey, contexts } = laptop(directory)
  const keys = { operator: await newKey('operator.pem'), reader: await newKey('reader.pem') }
  member.authorize({ operators: [keys.operator.id], readers: [keys.reader.id] })
  for (const [name, { file }] of Object.entries(keys))
    expect(await type(['context', 'add', name, member.address, '--key', file, '--yes'])).toMatchObject({
      code: 0,
    })
  const muster = (line: string, options?: Parameters<typeof type>[1]) =>
    type(['--cluster', ...line.split(' ')], options)
  return { directory, contexts, member, keys, objects, log, server, api, adminKubeconfig, serve, muster }
}
export type Site = Awaited<ReturnType<typeof startSite>>
