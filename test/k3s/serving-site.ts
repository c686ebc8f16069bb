/** A real k3s cluster with add-ons and apps, and a client that records its requests to the shared address. */
import { spawn } from 'node:child_process'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { afterAll, beforeAll, beforeEach, expect } from 'vitest'
import type { Request } from '../../lab/bench/apps/client.ts'
import {
  CONTAINERD_PATH,
  EXAMPLE_APP,
  supplyAddOns,
  TILL_APP,
  WITH_ADD_ONS,
  WITHOUT_METRICS,
} from '../../lab/k3s/with-add-ons.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { DRIVER_PATH } from '../../lab/slots/defects.ts'
import { SLOTS_SETTINGS } from '../../lab/slots/slot-machines.ts'
import { createCluster, logged } from '../e2e/cluster.ts'
import { machineOf } from './clusters.ts'
import { testedK3s } from './tested-program.ts'
import { UpgradeSite } from './upgrade-site.ts'

const ADDRESS = '10.77.0.100'
/** How long a serving check must keep failing. Checks also fail briefly after a good image boots. */
export const SUSTAINED_FAILURE_MS = 15_000
export const NO_CONTAINERS = /the pod check fails: .*\/bin\/false/

export const daemonSet = (name: string, path: string): string => `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: ${name}, namespace: default}
spec:
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata: {labels: {app: ${name}}}
    spec:
      containers:
        - {name: c, image: "busybox:1.37.0", command: [busybox, sleep, 1d], volumeMounts: [{name: v, mountPath: /v}]}
      volumes: [{name: v, hostPath: {path: ${path}, type: Directory}}]
`
const APPS = [TILL_APP, daemonSet('driver', DRIVER_PATH), daemonSet('always-broken', '/missing')]

/** Configures the point-to-point plugin of Debian's containernetworking-plugins. */
const INSTALL_CNI = `mkdir -p /etc/cni/net.d
cat >/etc/cni/net.d/00-ptp.conflist <<END
{"cniVersion": "1.0.0", "name": "ptp", "plugins": [
  {"type": "ptp", "ipMasq": true, "ipam": {"type": "host-local", "subnet": "10.42.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
cat >${dirname(CONTAINERD_PATH)}/cni.toml <<END
version = 3
[plugins.'io.containerd.cri.v1.runtime'.cni]
bin_dirs = ["/usr/lib/cni"]
END`

/** The cluster of the current suite, which `useSite` creates. */
export let site: UpgradeSite
let requests: Request[] = []

export async function kubectl(line: string, input = ''): Promise<string> {
  const words = [testedK3s.binary ?? '', 'kubectl', ...line.split(' ')]
  return (await succeeded(site.cluster.host(1).exec(words, { input }))).stdout
}

export const eventually = <T>(what: string, poll: () => Promise<T>) =>
  until(what, poll, { timeoutMs: 600_000, everyMs: 2_000, describe: () => kubectl('get pods -A -o wide') })

export async function untilServing(traefiks = 1): Promise<void> {
  requests = []
  await eventually('all apps are ready, and the shop answers', async () => {
    const { text } = await machineOf(site.cluster, site.cluster.host(1)).call(
      'GET',
      '/apis/apps/v1/deployments',
    )
    for (const { metadata, spec, status } of JSON.parse(text).items) {
      const wanted = Math.max(spec.replicas, metadata.name === 'traefik' ? traefiks : 0)
      expect(status).toMatchObject({ replicas: wanted, readyReplicas: wanted, updatedReplicas: wanted })
    }
    return requests.length >= 15 && requests.slice(-15).every(({ failure }) => failure === null)
  })
  requests = []
}

export function useSite(
  servers: number,
  spare: number,
  { hasOwnCni = false, shop = EXAMPLE_APP } = {},
): void {
  beforeAll(async () => {
    const cluster = await createCluster({
      name: `k3s-bad-${servers}`,
      hosts: servers + spare,
      expect: servers,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { address: ADDRESS, os: SLOTS_SETTINGS },
      settings: {
        bin: testedK3s.binary,
        args: WITH_ADD_ONS,
        ...(hasOwnCni && { flannel: 'none' }),
        agent: { args: WITH_ADD_ONS.filter((arg) => arg !== WITHOUT_METRICS) },
      },
    })
    site = new UpgradeSite(cluster)
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    if (hasOwnCni)
      expect(await cluster.host(1).exec(['sh', '-ec', INSTALL_CNI])).toMatchObject({ exitCode: 0 })
    await site.start(cluster.lab.hosts.slice(0, servers))
    await kubectl('apply -f -', [shop, ...APPS].join('---\n'))
    const client = await cluster.lab.addHost()
    cluster.lab.boostCpu(client)
    await site.useRouter(client)
    const script = join(import.meta.dirname, '../../lab/bench/apps/client.ts')
    const [file, ...args] = client.access.inside([process.execPath, script, ADDRESS, 'shop'])
    createInterface(spawn(file, args).stdout).on('line', (line) => requests.push(JSON.parse(line)))
  })
  beforeEach(async ({ task }) => {
    site.dropsBaseline = false
    // A machine that has fallen back holds the disruption lock until it is healthy.
    const { rollout } = await site.until('the lock is free', (status) => status.act === null && status)
    if (rollout?.state === 'halted') await site.muster('rollout', 'abort')
    await untilServing(Math.min(servers, 2))
    return () =>
      console.log(
        `${task.name}: ${failures().length} of ${requests.length} requests failed, longest gap ${longestGapMs()} ms`,
      )
  })
  afterAll(() => site?.stop())
}

export const failures = (): Request[] => requests.filter(({ failure }) => failure !== null)

/** The longest time without a successful request. */
export function longestGapMs(): number {
  const times = requests.filter(({ failure }, i) => failure === null || i === 0).map(({ at }) => at)
  const sorted = [...times, Date.now()].sort((a, b) => a - b)
  return Math.max(...sorted.map((at, i) => at - (sorted[i - 1] ?? at)))
}

export const lastPasses = () => site.hosts.map((host) => logged(host, 'serving.passed').at(-1))
