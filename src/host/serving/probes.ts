/** Probes the network from this machine and from inside the test pod, without sending requests to any app. */
import { once } from 'node:events'
import { readdir, readFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { networkInterfaces } from 'node:os'
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { errorCode } from '../../core/base/error-text.ts'
import { failed, type Outcome, type Outcomes, PASSED, skipped } from '../../core/serving/verdict.ts'
import { jsonOrNull } from '../base/files/json.ts'
import { ownCommandLine } from '../base/own-command-line.ts'
import { runProgram } from '../base/run-program.ts'
import type { EntryPoint, Survey, Target } from './survey.ts'

const TIMEOUT_MS = 2_000
/** How often a failed network probe is retried, because a Service may route it to a pod on another, broken machine. */
const RETRIES = 6

async function connectOnce({ host, port }: Target): Promise<void> {
  const socket = connect({ host, port })
  await once(socket, 'connect', { signal: AbortSignal.timeout(TIMEOUT_MS) }).finally(() => socket.destroy())
}

export async function probeTcp(target: Target): Promise<Outcome> {
  try {
    await connectOnce(target)
    return PASSED
  } catch (error) {
    const cause = errorCode(error) === 'ABORT_ERR' ? 'timeout' : errorCode(error)
    return await Promise.any(Array.from({ length: RETRIES }, () => connectOnce(target))).then(
      () => PASSED,
      () => failed(`cannot connect to ${target.host} port ${target.port} (${cause})`),
    )
  }
}

/**
 * Checks that the Ingress port on this machine accepts connections. A local connection can bypass the firewall's
 * `forward` chain, so this function also connects to the load balancer pod, whose traffic passes through that chain.
 */
export async function probeEntryPoint(
  { host, port, balancer }: EntryPoint,
  lan: string | null,
): Promise<Outcome> {
  if (balancer === null) return await probeTcp({ host, port })
  if (balancer.host === null) return failed('the load balancer pod (svclb) is not ready')
  const outcomes = await Promise.all(
    [lan ?? host, balancer.host].map((each) => probeTcp({ host: each, port })),
  )
  return outcomes.find(({ state }) => state === 'failed') ?? PASSED
}

/** Returns this machine's IPv4 address in the same subnet as `other`, or null if it has no such address. */
export function addressInSubnetOf(other: string | undefined): string | null {
  if (other === undefined || !ipaddr.IPv4.isValid(other)) return null
  const found = Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ family, internal, address }) => family === 'IPv4' && !internal && address !== other)
    .find(({ cidr }) => cidr !== null && ipaddr.IPv4.parse(other).match(ipaddr.IPv4.parseCIDR(cidr)))
  return found?.address ?? null
}

/** Maps each running container's ID to one of its PIDs. The container IDs are read from /proc/PID/cgroup. */
export async function runningContainers(): Promise<Map<string, string>> {
  const containers = new Map<string, string>()
  for (const pid of (await readdir('/proc')).filter((name) => /^\d+$/.test(name))) {
    const cgroups = await readFile(`/proc/${pid}/cgroup`, 'utf8').catch(() => '')
    for (const id of cgroups.match(/[0-9a-f]{64}/g) ?? []) containers.set(id, pid)
  }
  return containers
}

/**
 * A script that probes the pod network, and prints an error code or null for each probe. The host's Node.js runs it in
 * the test pod's network namespace, because the pause image has no tools. DNS is tested with a reverse lookup, which
 * works with any cluster domain and is never forwarded to an upstream server.
 */
const POD_SCRIPT = `
const { service, dns, peers } = JSON.parse(process.argv[1])
const tcp = (target) => new Promise((resolve, reject) => require('net').connect(target, resolve).on('error', reject))
const lookUp = async () => {
  const resolver = new (require('dns').promises.Resolver)()
  resolver.setServers([dns])
  await resolver.reverse(dns)
}
const attempt = (probe) => new Promise((resolve) => {
  probe.then(() => resolve(null), (error) => resolve(String((error.errors?.[0] ?? error).code)))
  setTimeout(resolve, ${TIMEOUT_MS}, 'timeout')
})
Promise.all([
  service && attempt(tcp({ host: service, port: 443 })),
  attempt(Promise.any(peers.map(tcp))),
  dns && attempt(Promise.all([lookUp(), lookUp(), lookUp()])),
]).then((errors) => process.stdout.write(JSON.stringify(errors), () => process.exit()))`

export type PodNetwork = Pick<Outcomes, 'service' | 'cross-node' | 'dns'>
export const wholePodNetwork = (outcome: Outcome): PodNetwork => ({
  service: outcome,
  'cross-node': outcome,
  dns: outcome,
})

export async function probeFromPod(pid: string, { service, dns, peers }: Survey): Promise<PodNetwork> {
  const node = ownCommandLine().slice(0, -1 - process.execArgv.length)
  const args = ['-t', pid, '-n', '--', ...node, '-e', POD_SCRIPT, JSON.stringify({ service, dns, peers })]
  const { stdout, errno, why } = await runProgram('nsenter', args, { timeoutMs: 20_000 })
  if (errno === 'ENOENT') return wholePodNetwork(skipped('nsenter is not installed'))
  const errors = z.array(z.string().nullable()).safeParse(jsonOrNull(stdout)).data
  if (errors === undefined) return wholePodNetwork(failed(`the probe did not run: ${why.slice(0, 100)}`))
  const outcome = (index: number, what: string): Outcome =>
    errors[index] === null ? PASSED : failed(`a new pod ${what} (${errors[index]})`)
  return {
    service: service
      ? outcome(0, `cannot reach the Service kubernetes at ${service}`)
      : skipped('no Service'),
    'cross-node': peers[0]
      ? outcome(1, `cannot reach pods on other machines, such as ${peers[0].host}`)
      : skipped('no add-on runs on another machine'),
    dns: dns ? outcome(2, `gets no answer from the cluster DNS at ${dns}`) : skipped('no ready DNS pod'),
  }
}
