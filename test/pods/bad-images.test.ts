/** Rolls out defective changes to three real k3s servers while a client sends requests to the shared address. */
import { expect, it } from 'vitest'
import { applyDefect, DROPPED_TRAFFIC } from '../../lab/slots/defects.ts'
import { longestGapMs, NO_CONTAINERS, SUSTAINED_FAILURE_MS, site, useSite } from '../k3s/serving-site.ts'
import { describeNeeds } from '../k3s/tested-program.ts'

describeNeeds(['containerd', 'images'], 'three k3s servers that run apps', () => {
  useSite(3, 0)

  it.each([
    ['drops all forwarded packets', 'forward-drop', /the (service|cross-node) check fails/],
    ['blocks VXLAN traffic', 'no-vxlan', /the cross-node check fails/],
    ['does not forward packets from the LAN', 'no-lan-forwarding', /the lan check fails/],
    ['drops packets over 1000 bytes', 'small-packets', /the packet-size check fails/],
    ['lacks a host path that a DaemonSet needs', 'no-driver', /the workloads check fails: default\/driver/],
    ['cannot start containers', 'no-containers', NO_CONTAINERS],
  ])('roll back an OS upgrade on the first machine if the new image %s', async (_, version, failure) => {
    await site.upgrade(version)
    await site.expectFallback(version, failure, SUSTAINED_FAILURE_MS)
    expect(longestGapMs()).toBeLessThan(15_000)
  })

  it('report each network defect of a new OS image in turn, and roll the image back if its CA certificates are also missing', async () => {
    await site.upgrade('several')
    for (const [index, { failure }] of DROPPED_TRAFFIC.entries()) {
      await site.untilFailing('several', failure, SUSTAINED_FAILURE_MS)
      const upgraded = site.hosts.find(({ name }) => site.rebooted.has(name))
      await upgraded?.exec(['nft', `delete rule inet defect c handle ${index + 2}`])
    }
    await site.expectFallback('several', /the system check fails: .*CA certificates/, SUSTAINED_FAILURE_MS)
  })

  it('roll back an OS image that does not boot', async () => {
    await site.upgrade('no-boot')
    expect(await site.outcome('no-boot')).toMatchObject({ state: 'halted' })
    expect(site.rebooted.size).toBe(1)
    expect(longestGapMs()).toBeLessThan(15_000)
  })

  it('move the shared address away from a server that stops forwarding packets', async () => {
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

  it('halt `muster run --all` after the first machine if the command breaks packet forwarding', async () => {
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
})
