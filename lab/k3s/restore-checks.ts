/** Checks on the real k3s that a restore left nothing stale. Each check throws an error that says what is wrong. */
import assert from 'node:assert/strict'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { podSchema } from '../../src/host/distribution/kubernetes/schemas.ts'
import type { LabHost } from '../machines/host.ts'
import { outputOf } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import { EXAMPLE_APP } from './with-add-ons.ts'

type Kubectl = (words: readonly string[], input?: string) => Promise<string>

const TIMEOUT_MS = 600_000
const nodeSchema = z.object({
  metadata: z.object({ name: z.string() }),
  spec: z.object({ podCIDR: z.string() }),
})

const list = async <T>(kubectl: Kubectl, path: string, item: z.ZodType<T>): Promise<T[]> =>
  z.object({ items: z.array(item) }).parse(JSON.parse(await kubectl(['get', '--raw', `/api/v1/${path}`])))
    .items

export async function checkNoLostNodes(kubectl: Kubectl, machines: readonly string[]): Promise<true> {
  const nodes = await list(kubectl, 'nodes', nodeSchema)
  assert.deepEqual(nodes.map(({ metadata }) => metadata.name).sort(), machines.toSorted())
  for (const { metadata, spec } of await list(kubectl, 'pods', podSchema))
    assert(['', ...machines].includes(spec.nodeName), `${metadata.name} is on the lost Node ${spec.nodeName}`)
  return true
}

export async function checkPodAddresses(kubectl: Kubectl): Promise<true> {
  const nodes = await list(kubectl, 'nodes', nodeSchema)
  const pods = (await list(kubectl, 'pods', podSchema)).filter(
    (pod) => !pod.isFinished && !pod.spec.hostNetwork,
  )
  assert(pods.length > 0, 'there are no pods')
  for (const { metadata, spec, status } of pods) {
    const range = nodes.find((node) => node.metadata.name === spec.nodeName)?.spec.podCIDR
    assert(
      range && status.podIP && ipaddr.IPv4.parse(status.podIP).match(ipaddr.IPv4.parseCIDR(range)),
      `${metadata.name} has the address "${status.podIP}", but ${spec.nodeName} has the range ${range}`,
    )
  }
  return true
}

/** Calls the API with the token and CA that each running process of a pod on this machine sees. */
export async function checkServiceAccountTokens(host: LabHost): Promise<true> {
  const script = `for account in /proc/[0-9]*/root/run/secrets/kubernetes.io/serviceaccount \\
      /proc/[0-9]*/root/var/run/secrets/kubernetes.io/serviceaccount; do
    token=$(cat $account/token) || continue
    curl -s -o /dev/null -m 10 -w "%{http_code} $account\\n" --noproxy '*' --cacert $account/ca.crt \\
      -H "Authorization: Bearer $token" https://127.0.0.1:6444/api
  done; true`
  const answers = (await outputOf(host.exec(['sh', '-c', script]))).split('\n').filter(Boolean)
  for (const answer of answers) assert.match(answer, /^200 /)
  assert(answers.length > 0, `no pod on ${host.name} has a token`)
  return true
}

/** Requests a page from each Traefik pod directly. `from` must be a machine of the cluster. */
export async function checkEveryTraefik(
  kubectl: Kubectl,
  from: LabHost,
  site: string,
  page: string,
): Promise<true> {
  const pods = await list(kubectl, 'pods?labelSelector=app.kubernetes.io/name=traefik', podSchema)
  assert(pods.length > 0, 'Traefik has no pods')
  for (const { metadata, status } of pods) {
    assert(status.podIP, `${metadata.name} has no address`)
    const curl = [
      'curl',
      '-sS',
      '-m',
      '5',
      '--noproxy',
      '*',
      '-H',
      `Host: ${site}`,
      `http://${status.podIP}:8000/`,
    ]
    const answer = await outputOf(from.exec(curl))
    assert(answer.includes(page), `${metadata.name} answered for ${site} with: ${answer}`)
  }
  return true
}

const OFFICE_APP = `apiVersion: v1\nkind: Namespace\nmetadata: {name: office-site}\n---\n${EXAMPLE_APP}`
  .replaceAll('namespace: default', 'namespace: office-site')
  .replaceAll(/(name|app): shop/g, '$1: office')
  .replace('the shop.', 'the office.')
  .replace('replicas: 3', 'replicas: 1')
  .replace('- http:', '- host: office.test\n      http:')

/** Backs up an app, deletes its namespace, restores the backup, and runs all checks. The first host must be a server. */
export async function checkRestoreInPlace(kubectl: Kubectl, hosts: readonly LabHost[]): Promise<void> {
  const [server] = hosts
  assert(server)
  const muster = (...words: string[]) => outputOf(server.muster(words, { timeoutMs: TIMEOUT_MS }))
  const eventually = (what: string, check: () => Promise<true>) =>
    until(what, check, { timeoutMs: TIMEOUT_MS, everyMs: 3_000 })
  const isRouted = () => checkEveryTraefik(kubectl, server, 'office.test', 'Welcome to the office.')
  await kubectl(['apply', '-f', '-'], OFFICE_APP)
  await eventually('every Traefik routes to the app', isRouted)
  await muster('snapshot', 'save', 'with-office')
  await kubectl(['delete', 'namespace', 'office-site'])
  await assert.rejects(isRouted)
  await muster('snapshot', 'restore', 'with-office', '--yes')
  await muster('status', '--wait', 'ready', '--timeout', '10m')
  await eventually('every Traefik routes to the restored app', isRouted)
  await eventually('every pod has an address in its Node’s range', () => checkPodAddresses(kubectl))
  for (const host of hosts)
    await eventually(`the tokens on ${host.name} work`, () => checkServiceAccountTokens(host))
}
