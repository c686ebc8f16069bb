/** Probes the network from inside the test pod, without sending requests to any app. */
import * as z from 'zod'
import {
  type CheckOutcome,
  type CheckOutcomes,
  failedOutcome,
  PASSED,
  skippedOutcome,
  unknownOutcome,
} from '../../core/serving/verdict.ts'
import { jsonOrNull } from '../base/files/json.ts'
import { runProgram } from '../base/run-program.ts'
import { selfCommandLine } from '../base/self-command-line.ts'
import { defaultGateway } from '../net/mesh/pod-routes.ts'
import type { NodeScan } from './node-scan.ts'
import { PROBE_TIMEOUT_MS } from './probes.ts'

const DNS_PORT = 53
const DNS_METRICS_PORT = 9153
const NO_METRICS = 'CoreDNS serves no metrics'
/** A DNS query for `localhost`. Its EDNS padding option (RFC 7830) announces the zeros that extend it to 1,232 bytes. */
const PADDED_QUERY = '000101000001000000000001096c6f63616c686f7374000001000100002904d00000000004aa000c04a6'

/**
 * A script that probes the network, and prints an error code or null for each probe that has a target. The host's
 * Node.js runs it in the test pod's network namespace, because the pause image has no tools.
 *
 * DNS is tested with a reverse lookup, which works with any cluster domain and is never forwarded to an upstream
 * server. Full-size packets are tested with a padded request for CoreDNS' metrics, whose answer is large too.
 */
const PROBE_SCRIPT = `
const { service, dns, peers, metrics, router, neighbour } = JSON.parse(process.argv[1])
const { connect } = require('net')
const tcp = (target) => new Promise((resolve, reject) => connect(target, resolve).on('error', reject))
const udp = (host) => new Promise((resolve, reject) => {
  const socket = require('dgram').createSocket('udp4').on('error', reject).on('message', resolve)
  socket.on('connect', () => socket.send(Buffer.concat([Buffer.from('${PADDED_QUERY}', 'hex')], 1232)))
  socket.connect(${DNS_PORT}, host)
})
const lookUp = async () => {
  const resolver = new (require('dns').promises.Resolver)()
  resolver.setServers([dns])
  await resolver.reverse(dns)
}
let hasMetrics = false
const exchange = (host) => new Promise((resolve, reject) =>
  connect(${DNS_METRICS_PORT}, host, () => { hasMetrics = true }).on('error', reject).on('end', resolve).resume()
    .write('GET /metrics HTTP/1.0\\r\\nPadding: ' + 'x'.repeat(10000) + '\\r\\n\\r\\n'))
const attempt = (probe) => new Promise((resolve) => {
  probe.then(() => resolve(null), (error) => resolve(String((error.errors?.[0] ?? error).code)))
  setTimeout(resolve, ${PROBE_TIMEOUT_MS}, 'timeout')
})
const probes = {
  service: service && attempt(tcp({ host: service, port: 443 })),
  peers: peers && attempt(Promise.any(peers.map(tcp))),
  dns: dns && attempt(Promise.all([lookUp(), lookUp(), lookUp()])),
  metrics: dns && attempt(Promise.any(metrics.map(exchange))).then((error) => hasMetrics ? error : '${NO_METRICS}'),
  neighbour: neighbour && attempt(tcp(neighbour)),
  TCP: router && attempt(tcp({ host: router, port: ${DNS_PORT} })),
  UDP: router && attempt(udp(router)),
}
Promise.all(Object.entries(probes).map(async ([name, probe]) => [name, await probe]))
  .then((errors) => process.stdout.write(JSON.stringify(Object.fromEntries(errors)), () => process.exit()))`

const probeErrorsSchema = z.record(z.string(), z.string().nullable())
type ProbeErrors = z.infer<typeof probeErrorsSchema>

const parseProbeErrors = (stdout: string): ProbeErrors | undefined =>
  probeErrorsSchema.safeParse(jsonOrNull(stdout)).data

export type PodNetwork = Pick<
  CheckOutcomes,
  'service' | 'cross-node' | 'packet-size' | 'dns' | 'same-node' | 'egress'
>

export const uniformPodNetwork = (outcome: CheckOutcome): PodNetwork => ({
  service: outcome,
  'cross-node': outcome,
  'packet-size': outcome,
  dns: outcome,
  'same-node': outcome,
  egress: outcome,
})

/**
 * A pod gets the same answers from the router as its machine only if its traffic is forwarded and masqueraded. A
 * refusal counts as an answer.
 */
function judgeEgress(
  router: string | null,
  machineErrors: ProbeErrors,
  podErrors: ProbeErrors,
): CheckOutcome {
  const answeredProtocols = ['TCP', 'UDP'].filter(
    (protocol) => machineErrors[protocol] === null || machineErrors[protocol] === 'ECONNREFUSED',
  )
  if (answeredProtocols.length === 0) return unknownOutcome('no router answers this machine')

  const lostProtocol = answeredProtocols.find((protocol) => podErrors[protocol] !== machineErrors[protocol])
  return lostProtocol === undefined
    ? PASSED
    : failedOutcome(
        `a new pod cannot reach the router ${router} over ${lostProtocol}, although its machine can (${podErrors[lostProtocol]})`,
      )
}

/** A check is unknown if this machine lacks the means to run it, and skipped if the cluster has no target for it. */
export async function probeFromPod(
  pid: string,
  { service, dns, peers, entryPoint }: NodeScan,
): Promise<PodNetwork> {
  // The load balancer pod belongs to a DaemonSet, so it stays on a drained machine.
  const neighbour = entryPoint?.balancer?.host
    ? { host: entryPoint.balancer.host, port: entryPoint.port }
    : null
  const router = defaultGateway()
  // Prefer DNS pods on other machines, because the mesh has the smallest MTU.
  const remoteDnsHosts = peers.filter(({ port }) => port === DNS_PORT).map(({ host }) => host)
  const targets = {
    service,
    dns,
    peers,
    metrics: remoteDnsHosts.length > 0 ? remoteDnsHosts : [dns],
    router,
    neighbour,
  }

  // Keep only the command that starts Node.js, without its options and muster's script.
  const nodeCommand = selfCommandLine().slice(0, -1 - process.execArgv.length)
  const commandLine = [...nodeCommand, '-e', PROBE_SCRIPT]
  const [nodeBinary = '', ...args] = commandLine
  const runOptions = { timeoutMs: 20_000 }
  const [podRun, machineRun] = await Promise.all([
    runProgram('nsenter', ['-t', pid, '-n', '--', nodeBinary, ...args, JSON.stringify(targets)], runOptions),
    router === null ? null : runProgram(nodeBinary, [...args, JSON.stringify({ router })], runOptions),
  ])
  if (podRun.errno === 'ENOENT') return uniformPodNetwork(unknownOutcome('nsenter is not installed'))

  const errors = parseProbeErrors(podRun.stdout)
  const machineErrors = parseProbeErrors(machineRun?.stdout ?? '') ?? {}
  if (errors === undefined) {
    return uniformPodNetwork(failedOutcome(`the probe did not run: ${podRun.why.slice(0, 100)}`))
  }

  const toCheckOutcome = (probe: string, failureText: string): CheckOutcome => {
    if (errors[probe] === NO_METRICS) return skippedOutcome(NO_METRICS)
    return errors[probe] === null ? PASSED : failedOutcome(`a new pod ${failureText} (${errors[probe]})`)
  }

  const noDns = skippedOutcome('no ready DNS pod')
  return {
    service: service
      ? toCheckOutcome('service', `cannot reach the Service kubernetes at ${service}`)
      : skippedOutcome('no Service'),
    'cross-node': peers[0]
      ? toCheckOutcome('peers', `cannot reach pods on other machines, such as ${peers[0].host}`)
      : skippedOutcome('no add-on runs on another machine'),
    dns: dns ? toCheckOutcome('dns', `gets no answer from the cluster DNS at ${dns}`) : noDns,
    'packet-size': dns
      ? toCheckOutcome('metrics', 'can connect but loses full-size packets, as with a wrong MTU')
      : noDns,
    'same-node': neighbour
      ? toCheckOutcome('neighbour', `cannot reach the pod ${neighbour.host} on its own machine`)
      : skippedOutcome('no ready load balancer pod'),
    egress: judgeEgress(router, machineErrors, errors),
  }
}
