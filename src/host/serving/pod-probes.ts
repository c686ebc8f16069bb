/** Probes the network from inside the test pod, without sending requests to any app. */
import { Resolver } from 'node:dns/promises'
import * as z from 'zod'
import { errorCode } from '../../core/base/error-text.ts'
import { failed, type Outcome, type Outcomes, PASSED, skipped } from '../../core/serving/verdict.ts'
import { jsonOrNull } from '../base/files/json.ts'
import { ownCommandLine } from '../base/own-command-line.ts'
import { runProgram } from '../base/run-program.ts'
import { defaultGateway } from '../net/mesh/pod-routes.ts'
import { connectionError, TIMEOUT_MS } from './probes.ts'
import type { Survey, Target } from './survey.ts'

const DNS_PORT = 53
const DNS_METRICS_PORT = 9153
const NO_METRICS = 'CoreDNS serves no metrics'

/**
 * A script that probes the pod network, and prints an error code or null for each probe. The host's Node.js runs it in
 * the test pod's network namespace, because the pause image has no tools.
 *
 * DNS is tested with a reverse lookup, which works with any cluster domain and is never forwarded to an upstream
 * server. Full-size packets are tested with a padded request for CoreDNS' metrics, whose answer is large too.
 */
const POD_SCRIPT = `
const { service, dns, peers, metrics, router, neighbour } = JSON.parse(process.argv[1])
const { connect } = require('net')
const tcp = (target) => new Promise((resolve, reject) => connect(target, resolve).on('error', reject))
const lookUp = async (server = dns) => {
  const resolver = new (require('dns').promises.Resolver)()
  resolver.setServers([server])
  await (server === dns ? resolver.reverse(dns) : resolver.resolve4('localhost'))
}
let hasMetrics = false
const exchange = (host) => new Promise((resolve, reject) =>
  connect(${DNS_METRICS_PORT}, host, () => { hasMetrics = true }).on('error', reject).on('end', resolve).resume()
    .write('GET /metrics HTTP/1.0\\r\\nPadding: ' + 'x'.repeat(10000) + '\\r\\n\\r\\n'))
const attempt = (probe) => new Promise((resolve) => {
  probe.then(() => resolve(null), (error) => resolve(String((error.errors?.[0] ?? error).code)))
  setTimeout(resolve, ${TIMEOUT_MS}, 'timeout')
})
Promise.all([
  service && attempt(tcp({ host: service, port: 443 })),
  attempt(Promise.any(peers.map(tcp))),
  dns && attempt(Promise.all([lookUp(), lookUp(), lookUp()])),
  dns && attempt(Promise.any(metrics.map(exchange))).then((error) => hasMetrics ? error : '${NO_METRICS}'),
  router && Promise.all([
    router.hasTcp && attempt(tcp(router.target)).then((error) => error !== router.tcpError && error),
    router.hasUdp && attempt(lookUp(router.target.host)).then((error) => /timeout/i.test(error) && 'UDP timeout'),
  ]).then((errors) => errors.find(Boolean) ?? null),
  neighbour && attempt(tcp(neighbour)),
]).then((errors) => process.stdout.write(JSON.stringify(errors), () => process.exit()))`

export type PodNetwork = Pick<
  Outcomes,
  'service' | 'cross-node' | 'packet-size' | 'dns' | 'same-node' | 'egress'
>
export const wholePodNetwork = (outcome: Outcome): PodNetwork => ({
  service: outcome,
  'cross-node': outcome,
  'packet-size': outcome,
  dns: outcome,
  'same-node': outcome,
  egress: outcome,
})

/** How the default gateway answers this machine on the DNS port. A refusal counts as an answer. */
interface Router {
  readonly target: Target
  readonly hasTcp: boolean
  readonly tcpError: string | null
  readonly hasUdp: boolean
}

/** Returns the default gateway if it answers. A pod gets the same answers only if its traffic is forwarded and masqueraded. */
async function answeringRouter(): Promise<Router | null> {
  const host = defaultGateway()
  if (host === null) return null
  const target = { host, port: DNS_PORT }
  const resolver = new Resolver({ timeout: TIMEOUT_MS / 2, tries: 1 })
  resolver.setServers([host])
  const [tcpError, udpError] = await Promise.all([
    connectionError(target),
    resolver.resolve4('localhost').then(() => null, errorCode),
  ])
  const [hasTcp, hasUdp] = [tcpError === null || tcpError === 'ECONNREFUSED', udpError !== 'ETIMEOUT']
  return hasTcp || hasUdp ? { target, hasTcp, tcpError, hasUdp } : null
}

export async function probeFromPod(
  pid: string,
  { service, dns, peers, entryPoint }: Survey,
): Promise<PodNetwork> {
  // The load balancer pod is a DaemonSet's, so it stays on a drained machine.
  const neighbour = entryPoint?.balancer?.host
    ? { host: entryPoint.balancer.host, port: entryPoint.port }
    : null
  const router = await answeringRouter()
  // Prefer DNS pods on other machines, because the mesh has the smallest MTU.
  const remote = peers.filter(({ port }) => port === DNS_PORT).map(({ host }) => host)
  const targets = { service, dns, peers, metrics: remote.length > 0 ? remote : [dns], router, neighbour }
  const node = ownCommandLine().slice(0, -1 - process.execArgv.length)
  const args = ['-t', pid, '-n', '--', ...node, '-e', POD_SCRIPT, JSON.stringify(targets)]
  const { stdout, errno, why } = await runProgram('nsenter', args, { timeoutMs: 20_000 })
  if (errno === 'ENOENT') return wholePodNetwork(skipped('nsenter is not installed'))
  const errors = z.array(z.string().nullable()).safeParse(jsonOrNull(stdout)).data
  if (errors === undefined) return wholePodNetwork(failed(`the probe did not run: ${why.slice(0, 100)}`))
  const outcome = (index: number, what: string): Outcome => {
    if (errors[index] === NO_METRICS) return skipped(NO_METRICS)
    return errors[index] === null ? PASSED : failed(`a new pod ${what} (${errors[index]})`)
  }
  const noDns = skipped('no ready DNS pod')
  return {
    service: service
      ? outcome(0, `cannot reach the Service kubernetes at ${service}`)
      : skipped('no Service'),
    'cross-node': peers[0]
      ? outcome(1, `cannot reach pods on other machines, such as ${peers[0].host}`)
      : skipped('no add-on runs on another machine'),
    dns: dns ? outcome(2, `gets no answer from the cluster DNS at ${dns}`) : noDns,
    'packet-size': dns ? outcome(3, 'can connect but loses full-size packets, as with a wrong MTU') : noDns,
    'same-node': neighbour
      ? outcome(5, `cannot reach the pod ${neighbour.host} on its own machine`)
      : skipped('no ready load balancer pod'),
    egress: router
      ? outcome(4, `cannot reach the router ${router.target.host}, although its machine can`)
      : skipped('no router answers'),
  }
}
