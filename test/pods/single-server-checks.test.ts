/** The serving checks on a single real k3s server with its add-ons. */
import { expect, it } from 'vitest'
import { applyDefect } from '../../lab/slots/defects.ts'
import {
  daemonSet,
  eventually,
  kubectl,
  lastPasses,
  NO_CONTAINERS,
  SUSTAINED_FAILURE_MS,
  site,
  untilServing,
  useSite,
} from '../k3s/serving-site.ts'
import { describeNeeds } from '../k3s/tested-program.ts'

/** Denies all traffic of the pods in kube-system, except for Traefik, CoreDNS and the load balancer. */
const DEFAULT_DENY = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny, namespace: kube-system}
spec:
  policyTypes: [Ingress, Egress]
  podSelector:
    matchExpressions: [{key: pod-template-hash, operator: DoesNotExist}, {key: app, operator: DoesNotExist}]
`

const SLOW_APP = daemonSet('slow', '/run').replace(
  'volumeMounts',
  'readinessProbe: {initialDelaySeconds: 100, exec: {command: [busybox, "true"]}}, volumeMounts',
)

/** Adds a k3s argument, and waits until its rollout has finished. */
async function addArgument(argument: string): Promise<void> {
  const previous = lastPasses()[0]?.at
  await site.muster('config', 'add', '--yes', '--accept-downtime', 'distribution.args', argument)
  await site.until(
    'the rollout ends',
    ({ rollout }) =>
      lastPasses()[0]?.at !== previous && (rollout?.kind !== 'distribution' || rollout.state === 'done'),
  )
}

describeNeeds(['containerd', 'images'], 'a single-server cluster', () => {
  useSite(1, 1)

  it('accepts a working OS image even under restricted Pod Security and a default-deny NetworkPolicy', async () => {
    await kubectl('label namespace kube-system pod-security.kubernetes.io/enforce=restricted')
    await kubectl('apply -f -', DEFAULT_DENY)
    await site.upgrade('good', '--accept-downtime')
    expect(await site.outcome('good')).toMatchObject({ state: 'done' })
    await kubectl('label namespace kube-system pod-security.kubernetes.io/enforce-')
    expect(lastPasses()).toMatchObject([
      { skipped: expect.stringMatching(/^cross-node [^;]+; lan [^;]+; inbound [^;]+$/) },
    ])
  })

  it('rolls back an OS image that cannot start containers, even if the power is cut during the serving checks', async () => {
    await site.upgrade('no-containers', '--accept-downtime')
    await site.untilFailing('no-containers', NO_CONTAINERS, 0)
    await site.machines.cutPower(site.cluster.host(1))
    await site.machines.restorePower(site.cluster.host(1))
    await site.expectFallback('no-containers', NO_CONTAINERS, SUSTAINED_FAILURE_MS)
    await untilServing()
    expect(await kubectl('get pods -A')).not.toContain('muster-check')
  })

  it('rolls back an OS image that drops forwarded packets, even if the serving checks have no pre-upgrade results to compare with', async () => {
    site.dropsBaseline = true
    await site.upgrade('forward-drop', '--accept-downtime')
    await site.expectFallback(
      'forward-drop',
      /the (dns|ingress) check fails.*is unknown/,
      SUSTAINED_FAILURE_MS,
    )
  })

  it('accepts a working OS image even if an app is broken and no pre-upgrade health check results exist', async () => {
    site.dropsBaseline = true
    await site.upgrade('unrecorded', '--accept-downtime', '--health-deadline', '3m')
    expect(await site.outcome('unrecorded')).toMatchObject({ state: 'done' })
    expect(lastPasses()).toMatchObject([{ skipped: expect.stringContaining('workloads (unknown') }])
  })

  it('reports in the status that an app is unreachable through the Ingress if forwarded packets are dropped', async () => {
    const host = site.cluster.host(1)
    await applyDefect(host, 'forward-drop')
    await eventually('the status reports it', async () =>
      /through\s+any\s+server/.test((await host.muster(['status'])).stdout),
    )
    await applyDefect(host, 'none')
  })

  it('skips the health check that starts a test pod if the Node has reached the kubelet’s max-pods limit', async () => {
    const pods = await kubectl(
      'get pods -A -o name --field-selector=status.phase!=Succeeded,status.phase!=Failed',
    )
    await addArgument(`--kubelet-arg=max-pods=${pods.trim().split('\n').length}`)
    await site.muster('run', '--accept-downtime', '--', 'true')
    expect(lastPasses()).toMatchObject([{ skipped: expect.stringContaining('the Node is full') }])
  })

  it('runs the serving checks on a newly joined agent too if a kubelet argument changes', async () => {
    await site.start([site.cluster.host(2)])
    await eventually('the load balancer is ready on the agent', async () =>
      /^svclb\S+ +2\/2 /m.test(
        await kubectl('get pods -n kube-system --field-selector=spec.nodeName=node-2'),
      ),
    )
    await addArgument('--kubelet-arg=max-pods=100')
    expect(lastPasses()[1]).toMatchObject({ skipped: expect.stringMatching(/^lan [^;]+$/) })
  })

  it('skips the DNS health check if CoreDNS is disabled', async () => {
    await addArgument('--disable=coredns,servicelb')
    await eventually('the add-ons are gone', async () => !/coredns|svclb/.test(await kubectl('get pods -A')))
    await site.muster('run', '--accept-downtime', '--', 'true')
    expect(lastPasses()[0]).toMatchObject({ skipped: expect.stringContaining('dns (no ready DNS pod)') })
  })
})

describeNeeds(['containerd', 'images'], 'in an OS upgrade, a single server with a custom CNI', () => {
  useSite(1, 0, { hasOwnCni: true })

  it('accepts a working OS image without waiting for a slow-starting app to become ready', async () => {
    const readyPods = () => kubectl('get daemonset slow -o jsonpath={.status.numberReady}')
    await kubectl('apply -f -', SLOW_APP)
    await eventually('the slow app is ready', async () => (await readyPods()) === '1')
    await site.upgrade('good', '--accept-downtime', '--health-deadline', '3m')
    expect(await site.outcome('good')).toMatchObject({ state: 'done' })
    expect(lastPasses()).toMatchObject([
      { skipped: expect.stringMatching(/^cross-node [^;]+; lan [^;]+; inbound [^;]+$/) },
    ])
    expect(await readyPods()).toBe('0')
  })
})
