/** Good and defective changes on the real k3s with its add-ons, as a client at the shared address sees them. */
import { spawn } from 'node:child_process'
import { dirname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import type { Request } from '../../lab/bench/apps/client.ts'
import {
  CONTAINERD_PATH,
  EXAMPLE_APP,
  supplyAddOns,
  TILL_APP,
  WITH_ADD_ONS,
  WITHOUT_METRICS,
} from '../../lab/k3s/with-add-ons.ts'
import { until } from '../../lab/machines/until.ts'
import { secondsAddedByChecks } from '../../lab/slots/check-time.ts'
import { applyDefect, DRIVER_PATH } from '../../lab/slots/defects.ts'
import { SLOTS_SETTINGS } from '../../lab/slots/slot-machines.ts'
import { createCluster, logged } from '../lab/cluster.ts'
import { machineOf } from './clusters.ts'
import { describeNeeds, testedK3s } from './tested-program.ts'
import { UpgradeSite } from './upgrade-site.ts'

const ADDRESS = '10.77.0.100'
const GOOD_UPGRADES = process.env.K3S_NIGHT === '1' ? [1, 2, 3, 4, 5] : [1]
/** Checks also fail for some seconds after the boot of a good image. */
const LASTING_MS = 15_000
const NO_CONTAINERS = /the pod check fails: .*\/bin\/false/

const daemonSet = (name: string, path: string): string => `apiVersion: apps/v1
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
const APPS = [EXAMPLE_APP, TILL_APP, daemonSet('driver', DRIVER_PATH), daemonSet('always-broken', '/missing')]

/** Pods that Traefik, CoreDNS and the load balancer do not own may send nothing. */
const DEFAULT_DENY = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny, namespace: kube-system}
spec:
  policyTypes: [Ingress, Egress]
  podSelector:
    matchExpressions: [{key: pod-template-hash, operator: DoesNotExist}, {key: app, operator: DoesNotExist}]
`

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

const SLOW_APP = daemonSet('slow', '/run').replace(
  'volumeMounts',
  'readinessProbe: {initialDelaySeconds: 100, exec: {command: [busybox, "true"]}}, volumeMounts',
)

let site: UpgradeSite
let requests: Request[] = []

async function kubectl(line: string, input = ''): Promise<string> {
  const words = [testedK3s.binary ?? '', 'kubectl', ...line.split(' ')]
  const { exitCode, stdout, stderr } = await site.cluster.host(1).exec(words, { input })
  expect(exitCode, stderr).toBe(0)
  return stdout
}

const eventually = <T>(what: string, look: () => Promise<T>) =>
  until(what, look, { timeoutMs: 600_000, everyMs: 2_000, describe: () => kubectl('get pods -A -o wide') })

async function untilServing(traefiks = 1): Promise<void> {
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

function useSite(servers: number, spare: number, { hasOwnCni = false } = {}): void {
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
    await kubectl('apply -f -', APPS.join('---\n'))
    const client = await cluster.lab.addHost()
    cluster.lab.favour(client)
    const script = join(import.meta.dirname, '../../lab/bench/apps/client.ts')
    const [file, ...args] = client.place.inside([process.execPath, script, ADDRESS, 'shop'])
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

const failures = (): Request[] => requests.filter(({ failure }) => failure !== null)

/** The longest time without a successful request. */
function longestGapMs(): number {
  const times = requests.filter(({ failure }, i) => failure === null || i === 0).map(({ at }) => at)
  const sorted = [...times, Date.now()].sort((a, b) => a - b)
  return Math.max(...sorted.map((at, i) => at - (sorted[i - 1] ?? at)))
}

const lastPasses = () => site.hosts.map((host) => logged(host, 'serving.passed').at(-1))

/** Changes the settings, and waits for the end of their rollout. */
async function addArgument(argument: string): Promise<void> {
  const previous = lastPasses()[0]?.at
  await site.muster('config', 'add', '--yes', '--accept-downtime', 'distribution.args', argument)
  await site.until(
    'the rollout ends',
    ({ rollout }) =>
      lastPasses()[0]?.at !== previous && (rollout?.kind !== 'distribution' || rollout.state === 'done'),
  )
}

describeNeeds(['containerd', 'images'], 'three servers', () => {
  useSite(3, 0)

  it.each([
    ['forward-drop', /the (service|cross-node) check fails/],
    ['no-vxlan', /the cross-node check fails/],
    ['no-lan-forwarding', /the lan check fails/],
    ['no-driver', /the workloads check fails: default\/driver/],
    ['no-containers', NO_CONTAINERS],
  ])('fall back from %s at the first machine', async (version, failure) => {
    await site.upgrade(version)
    await site.expectFallback(version, failure, LASTING_MS)
    expect(longestGapMs()).toBeLessThan(15_000)
  })

  it('fall back from an image that does not boot', async () => {
    await site.upgrade('no-boot')
    expect(await site.outcome('no-boot')).toMatchObject({ state: 'halted' })
    expect(site.rebooted.size).toBe(1)
    expect(longestGapMs()).toBeLessThan(15_000)
  })

  it('move the shared address away from a server that stops forwarding, and report it until it is fixed', async () => {
    const name = await site.until('a server has the address', ({ cluster }) => cluster.address?.holder)
    const holder = site.hosts.find((host) => host.name === name) ?? expect.unreachable()
    await applyDefect(holder, 'forward-drop')
    await site.until('the address moves', ({ cluster }) => (cluster.address?.holder ?? name) !== name)
    expect((await holder.muster(['doctor', '--json'], { timeoutMs: 120_000 })).stdout).toContain(
      'ingress.unreachable',
    )
    await applyDefect(holder, 'none')
    await site.until(
      'the problem is gone',
      ({ nodes }) => !nodes.some(({ serving }) => serving?.isEntryPointDown),
    )
  })

  it('halt a command that drops forwarded packets at the first machine, and run the command that repairs it', async () => {
    const run = (change: string, timeout: string) =>
      site.muster('run', '--all', '--timeout', timeout, '--', 'nft', `add table inet defect; ${change}`)
    await run('add chain inet defect c { type filter hook forward priority 0; policy drop; }', '1m')
    const { reason, nodes } = await site.outcome('policy drop')
    expect(reason).toMatch(/the (service|cross-node) check fails/)
    expect(nodes.map(({ state }) => state).sort()).toEqual(['failed', 'waiting', 'waiting'])
    await site.muster('rollout', 'abort')
    await run('delete table inet defect', '10m')
    expect(await site.outcome('delete table')).toMatchObject({ state: 'done' })
  })

  it.each(GOOD_UPGRADES)('keep good image %i, although one app was broken before', async (number) => {
    await site.upgrade(`good-${number}`)
    expect(await site.outcome(`good-${number}`)).toMatchObject({ state: 'done' })
    console.log(`the checks added ${site.hosts.map(secondsAddedByChecks).join(', ')} s`)
    expect(lastPasses()).toMatchObject(site.hosts.map(() => ({ skipped: null })))
    expect(failures()).toEqual([])
  })
})

describeNeeds(['containerd', 'images'], 'a single server', () => {
  useSite(1, 1)

  it('keeps a good image under restricted Pod Security and a default-deny policy', async () => {
    await kubectl('label namespace kube-system pod-security.kubernetes.io/enforce=restricted')
    await kubectl('apply -f -', DEFAULT_DENY)
    await site.upgrade('good', '--accept-downtime')
    expect(await site.outcome('good')).toMatchObject({ state: 'done' })
    await kubectl('label namespace kube-system pod-security.kubernetes.io/enforce-')
    expect(lastPasses()).toMatchObject([{ skipped: expect.stringMatching(/^cross-node [^;]+; lan [^;]+$/) }])
  })

  it('falls back from no-containers, even if the power is cut during the checks', async () => {
    await site.upgrade('no-containers', '--accept-downtime')
    await site.untilFailing('no-containers', NO_CONTAINERS, 0)
    await site.machines.cutPower(site.cluster.host(1))
    await site.machines.restorePower(site.cluster.host(1))
    await site.expectFallback('no-containers', NO_CONTAINERS, LASTING_MS)
    await untilServing()
    expect(await kubectl('get pods -A')).not.toContain('muster-check')
  })

  it('falls back from forward-drop without a baseline', async () => {
    site.dropsBaseline = true
    await site.upgrade('forward-drop', '--accept-downtime')
    await site.expectFallback('forward-drop', /the (dns|ingress) check fails.*is unknown/, LASTING_MS)
  })

  it('keeps a good image without a baseline, although one app is broken', async () => {
    site.dropsBaseline = true
    await site.upgrade('unrecorded', '--accept-downtime', '--health-deadline', '3m')
    expect(await site.outcome('unrecorded')).toMatchObject({ state: 'done' })
    expect(lastPasses()).toMatchObject([{ skipped: expect.stringContaining('workloads (unknown') }])
  })

  it('does not show the shop as up while the Ingress is unreachable', async () => {
    const host = site.cluster.host(1)
    await applyDefect(host, 'forward-drop')
    await eventually('status says so', async () =>
      /through\s+any\s+server/.test((await host.muster(['status'])).stdout),
    )
    await applyDefect(host, 'none')
  })

  it('skips the test pod on a full Node', async () => {
    const pods = await kubectl(
      'get pods -A -o name --field-selector=status.phase!=Succeeded,status.phase!=Failed',
    )
    await addArgument(`--kubelet-arg=max-pods=${pods.trim().split('\n').length}`)
    await site.muster('run', '--accept-downtime', '--', 'true')
    expect(lastPasses()).toMatchObject([{ skipped: expect.stringContaining('the Node is full') }])
  })

  it('checks new settings, on itself and on an agent', async () => {
    await site.start([site.cluster.host(2)])
    await eventually('the load balancer is ready on the agent', async () =>
      /^svclb\S+ +2\/2 /m.test(
        await kubectl('get pods -n kube-system --field-selector=spec.nodeName=node-2'),
      ),
    )
    await addArgument('--kubelet-arg=max-pods=100')
    expect(lastPasses()[1]).toMatchObject({ skipped: expect.stringMatching(/^lan [^;]+$/) })
  })

  it('skips the checks of disabled add-ons', async () => {
    await addArgument('--disable=coredns,servicelb')
    await eventually('the add-ons are gone', async () => !/coredns|svclb/.test(await kubectl('get pods -A')))
    await site.muster('run', '--accept-downtime', '--', 'true')
    expect(lastPasses()[0]).toMatchObject({ skipped: expect.stringContaining('dns (no ready DNS pod)') })
  })
})

describeNeeds(['containerd', 'images'], 'a single server with another CNI', () => {
  useSite(1, 0, { hasOwnCni: true })

  it('keeps a good image without waiting for a slow app', async () => {
    const readyPods = () => kubectl('get daemonset slow -o jsonpath={.status.numberReady}')
    await kubectl('apply -f -', SLOW_APP)
    await eventually('the slow app is ready', async () => (await readyPods()) === '1')
    await site.upgrade('good', '--accept-downtime', '--health-deadline', '3m')
    expect(await site.outcome('good')).toMatchObject({ state: 'done' })
    expect(lastPasses()).toMatchObject([{ skipped: expect.stringMatching(/^cross-node [^;]+; lan [^;]+$/) }])
    expect(await readyPods()).toBe('0')
  })
})
