/**
 * Freezes k3s on one of four machines, while a client requests three apps at the shared address five times a second.
 * Prints each app's longest outage and failed requests. The tests share one cluster, and `-t` can select any of them.
 */
import { loadavg } from 'node:os'
import { aroundAll, expect, it } from 'vitest'
import { outageOf, rolesOf } from '../../lab/bench/apps/outage.ts'
import { eventually, type Site, TRAEFIK } from '../../lab/bench/apps/shop.ts'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { HUNG_AFTER_MS } from '../../src/host/distribution/kubernetes/hang-watch.ts'
import { defined } from '../defined.ts'
import { logged } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { type ShopCluster, withShopCluster } from './shop-cluster.ts'

const OUTAGE_MAX_S = 15
/** Without a quorum, the failover must wait until the hung k3s has restarted. */
const OUTAGE_WITHOUT_QUORUM_MAX_S = 120
/** Kubernetes marks a Node as not ready after 50 s without a heartbeat. */
const PAST_GRACE_PERIOD_MS = 65_000
const AFTERMATH_MS = 10_000

const print = (line: string): void => void process.stderr.write(`${line}\n`)

/** Returns the name of the shared address' holder, after moving the address to a server with Traefik if necessary. */
async function holderWithTraefik(cluster: ShopCluster): Promise<string> {
  const holder = await cluster.holder()
  const traefiks = await cluster.shop.machinesOf(TRAEFIK)
  if (traefiks.includes(cluster.nameOf(holder))) return cluster.nameOf(holder)

  // Both other servers run Traefik.
  const others = cluster.members.filter((host) => traefiks.includes(cluster.nameOf(host)))
  const takeovers = (): number => others.flatMap((host) => logged(host, 'address.held')).length
  const earlierTakeovers = takeovers()
  await holder.stop()
  await eventually('another server takes the address', () => takeovers() > earlierTakeovers)
  await holder.startDaemon()
  await cluster.shop.untilWell()
  return cluster.nameOf(await cluster.holder())
}

/** Runs a replica of `shop` on each machine, `single` on the agent, and `till` beside Traefik and the shared address. */
async function openApps(cluster: ShopCluster): Promise<void> {
  const agent = cluster.nameOf(await cluster.find('agent'))
  const server = await holderWithTraefik(cluster)

  await cluster.shop.open(['shop', 'single', 'till'], (manifest, site) => {
    if (site === 'shop') return manifest.replace('replicas: 3', 'replicas: 4')
    const selector = `nodeSelector: {kubernetes.io/hostname: ${site === 'single' ? agent : server}}`
    return manifest.replace(/( +)containers:/, `$1${selector}\n$&`)
  })
}

describeNeeds(['real', 'containerd', 'images'], 'an app is down only briefly if k3s hangs', () => {
  let cluster: ShopCluster

  aroundAll((runTests) =>
    withShopCluster(
      { k3s: testedK3s.binary ?? '', images: testedK3s.images ?? '' },
      (started) => {
        cluster = started
        return runTests()
      },
      openApps,
    ),
  )

  /** Freezes k3s on the machine of this app's only pod. */
  async function freezeMachineOf(site: Site) {
    await cluster.untilSettled()
    const [name] = await cluster.shop.machinesOf(`app=${site}`)
    const host = defined(cluster.members.find((member) => cluster.nameOf(member) === name))
    print(`k3s hangs on ${name}, which has ${await rolesOf(cluster.shop, { name: defined(name) })}`)
    return await freeze(host)
  }

  async function freeze(host: LabHost) {
    const pid = String(defined(logged(host, 'datastore.started').at(-1)?.pid))
    const send = (signal: string) => outputOf(host.exec(['sh', '-c', `kill -${signal} ${pid}`]))
    const earlierStops = logged(host, 'datastore.ending').length
    await send('STOP')
    return {
      host,
      from: Date.now(),
      isRestarted: () => logged(host, 'datastore.ending').length > earlierStops,
      resume: () => send('CONT'),
    }
  }

  const untilRequestsReach = (time: number) =>
    eventually('the client has sent its requests', () => (cluster.shop.requests.at(-1)?.at ?? 0) >= time)

  const untilReady = (host: LabHost) =>
    eventually('k3s is ready again', () => cluster.statusOf(host).self.stage === 'ready')

  /** Counts from the first failed request to the last, so that several short outages add up. */
  function expectShortOutages(sites: readonly Site[], from: number, limitS = OUTAGE_MAX_S): void {
    const { shop } = cluster
    for (const site of sites) {
      outageOf(shop, site, from, print)
      const times = shop.failuresSince(site, from).map(({ at }) => at)
      const seconds = times.length === 0 ? 0 : (Math.max(...times) - Math.min(...times)) / 1_000
      const total = shop.requests.filter((request) => request.site === site && request.at >= from).length
      print(`  ${site}: longest outage ${seconds} s, ${times.length} of ${total} requests failed`)
      expect.soft(seconds, site).toBeLessThanOrEqual(limitS)
    }

    for (const host of cluster.members) {
      for (const event of ['failover.pod-withdrawn', 'failover.told', 'address.held', 'datastore.ending']) {
        for (const { at, pod = '' } of logged(host, event)) {
          const second = (Date.parse(at) - from) / 1_000
          if (second >= 0) print(`  ${second} s: ${host.name} ${event} ${pod}`)
        }
      }
    }
    print(`  ${Math.round((Date.now() - from) / 1_000)} s at a load of ${loadavg()[0]}`)
  }

  it('on a server with Traefik, and the agent is disconnected ten seconds later', async () => {
    const agent = await cluster.find('agent')
    const { host, from } = await freezeMachineOf('till')
    await untilRequestsReach(from + 10_000)
    const { lab } = cluster.shop
    await lab.cut(
      [agent],
      lab.hosts.filter((other) => other !== agent),
    )
    print(`  the agent is disconnected after ${(Date.now() - from) / 1_000} s`)

    try {
      await untilRequestsReach(from + 30_000)
      await untilReady(host)
      await cluster.shop.untilQuiet(Date.now(), AFTERMATH_MS, ['shop', 'till'])
      expectShortOutages(['shop', 'till'], from)
      const withdrawals = cluster.members.flatMap((member) => logged(member, 'failover.pod-withdrawn'))
      expect(withdrawals).toContainEqual(
        expect.objectContaining({ pod: expect.stringContaining('/traefik-') }),
      )
    } finally {
      await lab.heal()
    }
  })

  it('on the server with an app’s only pod until muster restarts k3s, and meanwhile on the agent with another', async () => {
    const agent = await cluster.find('agent')
    const { host, from, isRestarted } = await freezeMachineOf('till')

    // Until then, the agent may lose its own heartbeats, because it is connected to the hung server.
    await untilRequestsReach(from + PAST_GRACE_PERIOD_MS + AFTERMATH_MS)
    const frozenAgent = await freeze(agent)
    print(`  k3s also hangs on the agent after ${(frozenAgent.from - from) / 1_000} s`)
    await untilRequestsReach(frozenAgent.from + PAST_GRACE_PERIOD_MS)
    await frozenAgent.resume()
    print(
      `  the agent resumes, after ${cluster.shop.requests.filter(({ at, failure }) => at >= from && failure).length} failed requests`,
    )

    await eventually('muster restarts k3s', isRestarted)
    expect(Date.now() - from).toBeGreaterThan(HUNG_AFTER_MS)
    await untilReady(host)
    await cluster.shop.untilQuiet(Date.now(), AFTERMATH_MS)
    expectShortOutages(['shop', 'single', 'till'], from)
    expect(frozenAgent.isRestarted()).toBe(false)
  })

  it('on a server, and the quorum is lost because the other server with Traefik is disconnected', async () => {
    const traefiks = await cluster.shop.machinesOf(TRAEFIK)
    const { host, from, isRestarted } = await freezeMachineOf('till')
    const other = defined(
      cluster.members.find((one) => one !== host && traefiks.includes(cluster.nameOf(one))),
    )
    await untilRequestsReach(from + 15_000)
    const { lab } = cluster.shop
    await lab.cut(
      [other],
      lab.hosts.filter((one) => one !== other),
    )
    print(`  ${other.name} is disconnected after ${(Date.now() - from) / 1_000} s`)

    await eventually('muster restarts k3s', isRestarted)
    await untilReady(host)
    await cluster.shop.untilQuiet(Date.now(), AFTERMATH_MS)
    expectShortOutages(['shop', 'single', 'till'], from, OUTAGE_WITHOUT_QUORUM_MAX_S)
  })
})
