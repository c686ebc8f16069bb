/**
 * Runs each planned operation on the holder of the shared address, while a client requests the example shop there five
 * times a second. The operations share one cluster, and `-t` can select any of them.
 */
import { loadavg } from 'node:os'
import { aroundAll, expect } from 'vitest'
import { outageOf, rolesOf } from '../../lab/bench/apps/outage.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { type Capability, describeNeeds, itNeeds, testedK3s } from '../k3s/tested-program.ts'
import { type ShopCluster, withShopCluster } from './shop-cluster.ts'

/** How long the client continues after an operation, to catch its late effects. */
const AFTERMATH_MS = 5_000

interface Operation {
  readonly name: string
  /** The number of servers before the operation. The default is three. */
  readonly servers?: number
  readonly needs?: readonly Capability[]
  run(cluster: ShopCluster, holder: LabHost): Promise<void>
}

/** Machines are reinstalled with the first token, so the token rotation comes after all operations that remove one. */
const OPERATIONS: readonly Operation[] = [
  {
    name: 'an update of muster',
    async run(cluster, holder) {
      for (const host of new Set([holder, ...cluster.members])) {
        await host.stop()
        await host.startDaemon()
        await cluster.muster(host, 'status', '--wait', 'ready', '--timeout', '5m')
      }
    },
  },
  {
    name: 'a reboot',
    async run(cluster, holder) {
      await cluster.muster(holder, 'run', '--drain', '--reboots', '--yes', '--', 'true')
      await cluster.reboot(holder)
    },
  },
  {
    // If the agent took part in forming the cluster, muster then promotes it automatically.
    name: 'muster node demote',
    run: (cluster, holder) => cluster.changeRole(holder, 'agent'),
  },
  {
    name: 'muster node remove',
    async run(cluster, holder) {
      const { id } = cluster.statusOf(holder).self
      await cluster.nodeCommand('remove', holder)
      await cluster.powerOffOnceRemoved(holder, id)
    },
  },
  {
    // Only a server can hold the address, so this operation changes the holder's voters instead of the holder.
    name: 'muster node promote',
    servers: 2,
    run: async (cluster) => cluster.changeRole(await cluster.find('agent'), 'server'),
  },
  {
    name: 'muster node reset',
    async run(cluster, holder) {
      const { id } = cluster.statusOf(holder).self
      await cluster.nodeCommand('reset', holder)
      await cluster.untilRebootRequested(holder)
      await cluster.powerOffOnceRemoved(holder, id)
    },
  },
  {
    name: 'muster reset',
    async run(cluster, holder) {
      const { id } = cluster.statusOf(holder).self
      const other = await cluster.find('server', holder)
      await cluster.muster(holder, 'reset', '--yes')
      // A server stays a member after its reset.
      await cluster.muster(other, 'node', 'remove', id, '--yes')
      await cluster.powerOffOnceRemoved(holder, id)
    },
  },
  {
    name: 'muster node replace',
    async run(cluster, holder) {
      const { id } = cluster.statusOf(holder).self
      await cluster.nodeCommand('replace', holder, await cluster.find('agent'))
      await cluster.powerOffOnceRemoved(holder, id)
    },
  },
  {
    name: 'a settings change',
    run: (cluster, holder) =>
      cluster.rollOut(holder, 'config', 'add', 'distribution.args', '--kubelet-arg=max-pods=100'),
  },
  {
    name: 'a token rotation',
    needs: ['rotation'],
    run: (cluster, holder) => cluster.rollOut(holder, 'token', 'rotate'),
  },
  {
    name: 'a k3s upgrade',
    needs: ['versions'],
    run: (cluster, holder) => cluster.rollOut(holder, 'k3s', 'upgrade', testedK3s.next ?? ''),
  },
]

const print = (line: string): void => void process.stderr.write(`${line}\n`)

describeNeeds(['real', 'containerd', 'images'], 'no request to the shared address fails during', () => {
  let cluster: ShopCluster

  aroundAll((runTests) =>
    withShopCluster({ k3s: testedK3s.binary ?? '', images: testedK3s.images ?? '' }, (started) => {
      cluster = started
      return runTests()
    }),
  )

  for (const { name, servers = 3, needs = [], run } of OPERATIONS) {
    itNeeds(needs, name, async () => {
      const { shop } = cluster
      await cluster.restore(servers)
      const holder = await cluster.holder()
      const holderName = cluster.nameOf(holder)
      print(`${name}: ${holderName} has ${await rolesOf(shop, { name: holderName })}`)

      const from = Date.now()
      await run(cluster, holder)
      await cluster.untilSettled()
      await shop.untilQuiet(Date.now(), AFTERMATH_MS)

      const failed = shop.failuresSince('shop', from).length
      const total = shop.requests.filter(({ at }) => at >= from).length
      const seconds = Math.round((Date.now() - from) / 1_000)
      print(`  ${failed} of ${total} requests failed in ${seconds} s, at a load of ${loadavg()[0]}`)
      if (failed > 0) outageOf(shop, 'shop', from, print)
      expect(failed).toBe(0)
    })
  }
})
