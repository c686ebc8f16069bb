/** Rule 28 on three real k3s servers, for an app with two slowly starting replicas and no disruption budget. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { EXAMPLE_APP } from '../../lab/k3s/with-add-ons.ts'
import { type LabHost, succeeded } from '../../lab/machines/host.ts'
import { signal } from '../../lab/machines/lab-machine.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { podSchema } from '../../src/host/distribution/kubernetes/schemas.ts'
import { machineOf } from '../k3s/clusters.ts'
import { eventually, kubectl, longestGapMs, site, useSite } from '../k3s/serving-site.ts'
import { describeNeeds } from '../k3s/tested-program.ts'

const STALL_MS = 5_000
const GAP_MAX_MS = 15_000
const SLOW_SHOP = EXAMPLE_APP.split('---\n')
  .filter((object) => !object.includes('PodDisruptionBudget'))
  .join('---\n')
  .replace('replicas: 3', 'replicas: 2')
  .replace('busybox httpd', 'busybox sleep 90 && busybox httpd')

const hostNamed = (name: string | undefined): LabHost =>
  site.hosts.find((host) => host.name === name) ?? expect.unreachable()

/** Returns the machine of each ready replica. Throws if the API of this server does not answer. */
async function readyReplicas(app: string, server: LabHost = site.cluster.host(1)): Promise<string[]> {
  const path = `/api/v1/namespaces/default/pods?labelSelector=app%3D${app}`
  const { text } = await machineOf(site.cluster, server).call('GET', path)
  const pods = podSchema.array().parse(JSON.parse(text).items)
  return pods.filter((pod) => pod.isReady && !pod.isTerminating).map(({ spec }) => spec.nodeName)
}

/** Keeps counting the shop's ready replicas on the servers in turn, until the test ends. */
function countReadyReplicas(): readonly number[] {
  const counts: number[] = []
  let polls = 0
  const timer = setInterval(async () => {
    polls += 1
    const ready = await readyReplicas('shop', site.hosts[polls % site.hosts.length]).catch(() => null)
    if (ready !== null) counts.push(ready.length)
  }, 3_000)
  onTestFinished(() => clearInterval(timer))
  return counts
}

const waitsForShop = ({ rollout }: StatusDocument): boolean =>
  rollout?.nodes.some(({ detail }) => /waits .*replicas? of .*default\/shop/.test(detail ?? '')) === true

async function stallLeaderThenResume(): Promise<void> {
  const leader = await site.until('there is a leader', ({ nodes, cluster }) =>
    nodes.find(({ id }) => id === cluster.leader),
  )
  const pids = await machineOf(site.cluster, hostNamed(leader.name)).pids()
  expect(pids).not.toEqual([])
  for (const pid of pids) signal(pid, 'SIGSTOP')
  await sleep(STALL_MS)
  for (const pid of pids) signal(pid, 'SIGCONT')
  await site.muster('rollout', 'pause')
  await site.muster('rollout', 'resume')
}

const drain = async (name: string | undefined): Promise<string> =>
  (await succeeded(hostNamed(name).muster(['run', '--drain', '--', 'true'], { timeoutMs: 600_000 }))).stderr

describeNeeds(['containerd', 'images'], 'three servers with an app that takes 90 s to start', () => {
  useSite(3, 0, { shop: SLOW_SHOP })

  it('keep a replica ready through an A/B upgrade and a second rollout, each with a stalled API and a resume', async () => {
    const counts = countReadyReplicas()
    await site.upgrade('good-1')
    // On a slow computer, the replacement can be ready before the rebooted machine is.
    await site.until(
      'the upgrade waits for the shop, or has reached its last machine',
      (status) =>
        waitsForShop(status) || status.rollout?.nodes.filter(({ state }) => state === 'done').length === 2,
    )
    console.log(await site.muster('rollout', 'status'))
    await stallLeaderThenResume()
    expect(await site.outcome('good-1')).toMatchObject({ state: 'done' })

    await site.muster('run', '--all', '--drain', '--', 'true')
    await site.until('the second rollout waits for the shop', waitsForShop)
    await stallLeaderThenResume()
    await site.until('the second rollout is done', ({ rollout }) => rollout?.state === 'done')
    expect(Math.min(...counts)).toBe(1)
    expect(longestGapMs()).toBeLessThan(GAP_MAX_MS)
  })

  it('keep a replica ready if an operator drains the machines of both replicas in quick succession', async () => {
    const counts = countReadyReplicas()
    let output = ''
    for (const name of new Set(await readyReplicas('shop'))) output += await drain(name)
    expect(output).toMatch(/another ready replica of .*default\/shop/)
    expect(Math.min(...counts)).toBe(1)
    expect(longestGapMs()).toBeLessThan(GAP_MAX_MS)
  })

  it('warn before they evict a pod that an owner’s cordon keeps from its volume, and name the fix afterwards', async () => {
    const [name] = await readyReplicas('till')
    await kubectl(`cordon ${name}`)
    expect(await drain(name)).toContain(
      `evicts default/till, which cannot return until you run \`kubectl uncordon ${name}\``,
    )
    await eventually('the status names the cordon', async () =>
      (await hostNamed(name).muster(['status'])).stdout.includes(`it needs ${name}, which is cordoned`),
    )
    await kubectl(`uncordon ${name}`)
    await eventually('the till is back', async () => (await readyReplicas('till')).length === 1)
  })
})
