/** Measures the availability of the shared address from a client on the LAN. */
import { join } from 'node:path'
import { describe, expect } from 'vitest'
import { OriginServer } from '../../lab/machines/origin.ts'
import { PollingClient, type PollingStats } from '../../lab/machines/polling-client.ts'
import { until } from '../../lab/machines/until.ts'
import { SLOTS_SETTINGS, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import { viewOf } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { createPod } from './objects.ts'
import { itNeeds } from './tested-program.ts'

const ADDRESS = '10.77.9.9'
const URL = `https://${ADDRESS}:6443/ping`
/** The number of consecutive responses after which the address counts as available. */
const STEADY = 10

describe('three servers with a shared address', () => {
  itNeeds(
    ['node'],
    'keep the shared address reachable, apart from short interruptions, when one server loses power and during an OS upgrade',
    async ({ onTestFinished }) => {
      const more = { address: ADDRESS, os: SLOTS_SETTINGS }
      const cluster = await createK3sCluster({ name: 'k3s-address', hosts: 3, more })
      const { lab } = cluster
      // Copy the list, because the client and the web server are added later.
      const hosts = [...lab.hosts]
      onTestFinished(() => lab.destroy())
      const make = (version: string) =>
        makeSystem(join(lab.directory, `${version}.img`), { version, diesOn: [] })
      const machines = slotMachines({ lab, system: make('v1') })
      onTestFinished(() => machines.stop())
      for (const host of hosts) await machines.start(host)
      await serversOf(cluster, hosts)
      const client = await lab.addHost()
      await using poller = new PollingClient(URL, (argv) => client.access.inside(argv))
      /** Returns the servers' log lines about the address, and the client's failed requests. */
      const diagnostics = (): string => {
        const lines = hosts.flatMap((host) =>
          host
            .log()
            .split('\n')
            .filter((line) => /"(address|act|daemon)\./.test(line))
            .map((line) => `${line.slice(22, 45)} ${host.name} ${line.slice(48, 240)}`),
        )
        return [...lines, ...poller.failures].sort().join('\n')
      }
      const untilAvailable = (): Promise<unknown> =>
        until('the address answers', () => poller.consecutiveSuccesses >= STEADY, { timeoutMs: TIMEOUT_MS })
      const printResult = (what: string, { asked, failed, longestGapMs }: PollingStats): void =>
        console.log(`${what}: ${failed} of ${asked} requests failed, ${longestGapMs} ms without an answer`)

      await untilAvailable()
      const holderName = [...(await viewOf(hosts)).values()][0]?.cluster.address?.holder
      const holder = hosts.find(({ name }) => name === holderName)
      if (holder === undefined) throw new Error(`${holderName} is none of the servers`)
      poller.resetStats()
      await machines.cutPower(holder)
      await until('a request fails', () => poller.answers.failed > 0)
      await untilAvailable()
      printResult('power cut', poller.answers)
      expect(poller.answers.longestGapMs, diagnostics()).toBeLessThan(30_000)
      await machines.restorePower(holder)
      const [server = expect.fail('there is no server')] = await serversOf(cluster, hosts)
      for (const { name } of hosts) await createPod(server, name, 'ReplicaSet', { name: `web-${name}` })

      const image = make('v2')
      const origin = await OriginServer.start(lab)
      const { url } = await origin.publish(image.path, 'v2.img')
      poller.resetStats()
      const args = ['upgrade', `${url}@sha256:${image.digest}`, '--named', 'v2', '--yes']
      const ordered = await server.host.muster(args, { timeoutMs: TIMEOUT_MS })
      expect(ordered.exitCode, ordered.stderr).toBe(0)
      const state = await until(
        'the rollout ends',
        async () => {
          const seen = [...(await viewOf(hosts)).values()].flatMap(({ rollout }) => rollout ?? [])
          return seen.find((rollout) => rollout.state !== 'running')?.state
        },
        {
          timeoutMs: 4 * TIMEOUT_MS,
          everyMs: 500,
          describe: async () => (await server.host.muster(['rollout', 'status'])).stdout,
        },
      )
      expect(state).toBe('done')
      printResult('upgrade of all three', poller.answers)
      expect(hosts.map((host) => machines.running(host))).toEqual(hosts.map(() => 'v2'))
      // Each machine was drained before its reboot.
      expect(JSON.parse((await server.call('GET', '/api/v1/namespaces/default/pods')).text).items).toEqual([])
      expect(poller.answers.failed / poller.answers.asked).toBeLessThan(0.1)
      expect(poller.answers.longestGapMs, diagnostics()).toBeLessThan(30_000)
    },
  )
})
