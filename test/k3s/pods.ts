/**
 * Pod network tests on two machines, shared by k3s and k0s. The pods start from image archives, and must reach each
 * other by pod IP, cluster IP and DNS name. MTU-sized packets must not be fragmented.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Admin } from '../../lab/kubernetes/administrator.ts'
import { type ContainerImage, withLibraries, writeImages } from '../../lab/kubernetes/images.ts'
import { Pods } from '../../lab/kubernetes/pods.ts'
import type { ConfigurationOptions } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { OriginServer, type Published } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { isReady } from '../../lab/machines/view.ts'
import { defined } from '../defined.ts'
import { type Cluster, startAll, untilView } from '../e2e/cluster.ts'
import { TIMEOUT_MS } from './machines.ts'

const BUSYBOX = 'lab.test/busybox:1'
const DNS_IMAGE = 'lab.test/names:1'
const DNSMASQ = '/usr/sbin/dnsmasq'

export interface PodTestSetup {
  /** Creates running machines, but does not start their daemons. */
  create(): Promise<Cluster>
  /** Starts the daemons. By default, all use the same configuration. */
  start?(cluster: Cluster, common: Pick<ConfigurationOptions, 'settings'>): Promise<void>
  settings(more: { readonly images: readonly ({ readonly name: string } & Published)[] }): object
  readonly admin: Admin
  readonly kubectl: readonly string[]
  /** The archives of the system images of k3s or k0s. */
  readonly bundles: readonly string[]
  /** Returns the name of the pause image to build, or null if an archive contains it. */
  pause(host: LabHost): Promise<string | null>
  /** The cluster IP of the Service in front of the pods. */
  readonly webAddress: string
  /** The cluster IP of the dnsmasq that replaces CoreDNS, or null if an archive contains CoreDNS. */
  readonly dnsAddress: string | null
}

export function itConnectsPods(setup: PodTestSetup): void {
  const scratch = mkdtempSync(join(tmpdir(), 'muster-pods-'))
  let cluster: Cluster
  let hosts: readonly LabHost[]
  let server: LabHost
  let pods: Pods

  const get = async (from: string, what: string): Promise<string> => {
    const { stdout, stderr } = await pods.exec(from, 'curl', '-sS', '--max-time', '5', `http://${what}/`)
    return `${stdout}${stderr}`.trim()
  }

  async function writeOwnImages(path: string, first: LabHost): Promise<void> {
    const pause = await setup.pause(first)
    const busybox = {
      names: [BUSYBOX, ...(pause === null ? [] : [pause])],
      files: ['/usr/bin/busybox', ...(await withLibraries('/usr/bin/curl'))],
      command: ['/usr/bin/busybox', 'sleep', '2147483647'],
    }
    const names: ContainerImage[] =
      setup.dnsAddress === null
        ? []
        : [{ names: [DNS_IMAGE], files: await withLibraries(DNSMASQ), command: [DNSMASQ] }]
    await writeImages(path, [busybox, ...names])
  }

  beforeAll(async () => {
    cluster = await setup.create()
    hosts = [...cluster.lab.hosts]
    const first = defined(hosts[0])
    const own = join(scratch, 'pods.tar')
    await writeOwnImages(own, first)
    const origin = await OriginServer.start(cluster.lab)
    const images = await Promise.all(
      [...setup.bundles, own].map(async (path) => {
        const name = basename(path)
        return { name, ...(await origin.publish(path, name)) }
      }),
    )
    const common = { settings: { ...setup.settings({ images }) } }
    cluster.upWith('muster', common)
    await (setup.start?.(cluster, common) ?? startAll(hosts))
    const view = await untilView(hosts, 'all ready', (seen) => isReady(seen, hosts.length), TIMEOUT_MS)
    const serving = defined(hosts.find((host) => view.get(host.index)?.self.role === 'server'))
    server = serving
    pods = new Pods({ server, admin: setup.admin, kubectl: setup.kubectl, timeoutMs: TIMEOUT_MS })
    const web = 'hostname | tee /tmp/index.html; exec busybox httpd -f -p 80 -h /tmp'
    for (const { name } of hosts)
      await pods.run(`web-${name}`, 'web', name, {
        image: BUSYBOX,
        command: ['busybox', 'sh', '-c', `busybox ${web}`],
      })
    await pods.serve('web', setup.webAddress, 80, 'TCP')
    if (setup.dnsAddress !== null) await startDnsServer(serving.name, setup.dnsAddress)
  })
  afterAll(async () => {
    rmSync(scratch, { recursive: true })
    await cluster?.lab.destroy()
  })

  async function startDnsServer(node: string, address: string): Promise<void> {
    const answer = `--address=/web.default.svc.cluster.local/${setup.webAddress}`
    const dnsmasqFlags = ['--keep-in-foreground', '--user=root', '--no-resolv', '--no-hosts', '--pid-file']
    await pods.run('names', 'names', node, { image: DNS_IMAGE, command: [DNSMASQ, ...dnsmasqFlags, answer] })
    await pods.serve('names', address, 53, 'UDP')
  }

  const webPods = () => hosts.map(({ name }) => `web-${name}`)

  it('start from container images that muster downloaded as an archive', async () => {
    for (const name of [...webPods(), ...(setup.dnsAddress === null ? [] : ['names'])])
      await pods.waitFor(`${name} runs`, () => pods.addressOf(name))
  })

  it('support kubectl logs and exec', async () => {
    for (const name of webPods()) {
      await pods.waitFor(
        `${name} has logged its name`,
        async () => (await pods.logs(name)).stdout.trim() === name,
      )
      expect((await pods.exec(name, 'busybox', 'hostname')).stdout.trim()).toBe(name)
    }
  })

  it('reach each other by pod IP address', async () => {
    for (const from of webPods())
      for (const to of webPods())
        await pods.waitFor(
          `${from} has an answer of ${to}`,
          async () => (await get(from, (await pods.addressOf(to)) ?? '')) === to,
        )
  })

  it('reach all endpoints of a Service by its cluster IP and DNS name', async () => {
    for (const from of webPods()) {
      for (const what of [setup.webAddress, 'web', 'web.default.svc.cluster.local']) {
        const answers = new Set<string>()
        await until(
          `${from} has an answer of both through ${what}`,
          async () => {
            answers.add(await get(from, what))
            return webPods().every((name) => answers.has(name))
          },
          { timeoutMs: TIMEOUT_MS, describe: () => [...answers].join() },
        )
      }
    }
  })

  it('send MTU-sized packets without fragmentation', async () => {
    const [from = '', to = ''] = webPods()
    const fragmentCounts = async (): Promise<string[]> =>
      Promise.all(hosts.map(async (host) => (await host.exec(['nstat', '-asz', 'IpFragCreates'])).stdout))
    const mtu = Number((await pods.exec(from, 'busybox', 'cat', '/sys/class/net/eth0/mtu')).stdout)
    const before = await fragmentCounts()
    const headers = 28
    const ping = ['busybox', 'ping', '-c', '3', '-s', String(mtu - headers), (await pods.addressOf(to)) ?? '']
    const { stdout, exitCode } = await pods.exec(from, ...ping)
    expect(exitCode, stdout).toBe(0)
    expect(await fragmentCounts()).toEqual(before)
  })
}
