/**
 * A client of the Kubernetes API on a lab machine, with the administrator's kubeconfig, by default k3s':
 *
 *     node kube-client.ts call METHOD PATH [BODY]     prints status and body as JSON
 *     node kube-client.ts write PREFIX                writes one config map after the other until it is stopped, and
 *                                                     prints the number of each acknowledged one
 *
 * The writer goes through KUBE_SERVERS (`https://…`, comma-separated), as behind a load balancer. The cluster
 * must never lose an acknowledged write.
 */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { call, type HttpsReply } from './https-client.ts'
import { readKubeconfig } from './kubectl.ts'

const { KUBECONFIG = '/etc/rancher/k3s/k3s.yaml', KUBE_SERVERS = '' } = process.env
const cluster = readKubeconfig(readFileSync(KUBECONFIG, 'utf8'))
const servers = KUBE_SERVERS === '' ? [cluster.server] : KUBE_SERVERS.split(',')

function ask(
  server: string,
  method: string,
  path: string,
  body: string | undefined,
  timeoutMs: number,
): Promise<HttpsReply> {
  return call(`${server}${path}`, {
    ...cluster.tls,
    method,
    headers: { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' },
    ...(body === undefined ? {} : { body }),
    timeoutMs,
  })
}

/** The timeout after which the writer tries another server. */
const NEXT_MS = 5_000
/** The timeout of `call` is longer, because it does not fall back to another server. */
const TIMEOUT_MS = 60_000

async function write(prefix: string): Promise<void> {
  const path = '/api/v1/namespaces/default/configmaps'
  for (let number = 1, at = 0; ;) {
    const name = `${prefix}-${number}`
    const body = JSON.stringify({ kind: 'ConfigMap', apiVersion: 'v1', metadata: { name }, data: { name } })
    const status = await ask(servers[at % servers.length] ?? '', 'POST', path, body, NEXT_MS).then(
      (reply) => reply.status,
      () => 0,
    )
    // Status 409 means that an earlier attempt succeeded, but its response was lost.
    if (status === 201 || status === 409) process.stdout.write(`${number++}\n`)
    else at += 1
    await sleep(20)
  }
}

const [, , subcommand = '', first = '', second = '', third] = process.argv
if (subcommand === 'write') await write(first)
else process.stdout.write(JSON.stringify(await ask(servers[0] ?? '', first, second, third, TIMEOUT_MS)))
