/** Runs three servers with the real k3s, three sample apps, and a client that sends requests to the shared address. */
import { spawn } from 'node:child_process'
import { constants } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import * as z from 'zod'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../k3s/with-add-ons.ts'
import { ADMINS, callAs } from '../../kubernetes/administrator.ts'
import type { LabHost } from '../../machines/host.ts'
import type { Lab } from '../../machines/lab.ts'
import type { MusterProgram } from '../../machines/program.ts'
import { fileIn } from '../../machines/real-program.ts'
import { until } from '../../machines/until.ts'
import { isReady } from '../../machines/view.ts'
import { type Bench, type Setting, startAll, withLab } from '../setting.ts'
import type { Request } from './client.ts'

export const ADDRESS = '10.77.0.100'
export const TRAEFIK = 'app.kubernetes.io/name=traefik'
const TIMEOUT_MS = 900_000
export const eventually = <T>(what: string, look: () => T | Promise<T>) =>
  until(what, look, { timeoutMs: TIMEOUT_MS, everyMs: 2_000 })

export const SITES = {
  shop: 'replicas',
  single: 'one pod',
  till: 'a volume',
} as const
export type Site = keyof typeof SITES

/** Returns the example app with one replica and its own host name. The original Ingress matches all other hosts. */
export const onePod = (site: string): string =>
  EXAMPLE_APP.replaceAll(/(name|app): shop/g, `$1: ${site}`)
    .replace('the shop.', `the ${site}.`)
    .replace('replicas: 3', 'replicas: 1')
    .replace('- http:', `- host: ${site}.test\n      http:`)

const TILL = `${onePod('till')
  .replace(/( +)- \{name: pages, mountPath.*/, '$&\n$1- {name: data, mountPath: /data}')
  .replace(/( +)volumes:/, '$&\n$1  - {name: data, persistentVolumeClaim: {claimName: till}}')}---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: till, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
`

const APPS: Readonly<Record<Site, string>> = { shop: EXAMPLE_APP, single: onePod('single'), till: TILL }

export interface RealParts {
  readonly k3s: string
  readonly images: string
}

export function realParts(env: NodeJS.ProcessEnv): RealParts | null {
  const [k3s, images] = [fileIn(env, 'K3S_BIN'), fileIn(env, 'K3S_IMAGES', constants.R_OK)]
  return k3s === null || images === null ? null : { k3s, images }
}

const Workloads = z.object({
  items: z.array(
    z.object({
      metadata: z.object({ generation: z.number() }),
      spec: z.object({ replicas: z.number() }),
      status: z.record(z.string(), z.unknown()),
    }),
  ),
})

const Pods = z.object({
  items: z.array(
    z.object({
      metadata: z.object({ deletionTimestamp: z.string().optional() }),
      spec: z.object({ nodeName: z.string().optional() }),
    }),
  ),
})

export class Shop {
  /** The machines that run muster. The client has a machine of its own. */
  readonly machines: readonly LabHost[]
  /** The completed requests, in order of completion. */
  readonly requests: Request[] = []
  readonly sites: Site[] = []
  readonly lab: Lab
  readonly #setting: Setting
  readonly #parts: RealParts

  constructor(setting: Setting, parts: RealParts) {
    this.machines = [...setting.lab.hosts]
    this.lab = setting.lab
    this.#setting = setting
    this.#parts = parts
  }

  async start(): Promise<void> {
    await supplyAddOns(this.lab, this.#parts.images)
    await startAll(this.#setting)
    await this.#untilReady()
    await eventually('there are two Traefiks', async () => (await this.machinesOf(TRAEFIK)).length === 2)
  }

  /** Applies the apps, after passing their manifests through `edit`, and starts the client. */
  async open(
    sites: readonly Site[] = ['shop', 'single', 'till'],
    edit = (manifest: string, _site: Site): string => manifest,
  ): Promise<void> {
    await this.apply('shop', sites.map((site) => edit(APPS[site], site)).join('---\n'))
    const customer = await this.lab.addHost()
    this.lab.boostCpu(customer)
    const script = [process.execPath, join(import.meta.dirname, 'client.ts')]
    const [file, ...args] = customer.access.inside([...script, ADDRESS, ...sites])
    const client = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
    createInterface(client.stdout).on('line', (line) => this.requests.push(JSON.parse(line)))
    this.sites.push(...sites)
    await this.untilWell()
  }

  async apply(name: string, text: string): Promise<void> {
    await this.muster('app', 'apply', this.lab.share(`${name}.yaml`, text), '--yes')
  }

  /** Use this for polling, because each kubectl call costs 0.5 s of CPU time. */
  async read<T>(path: string, schema: z.ZodType<T>): Promise<T> {
    return schema.parse(JSON.parse((await callAs(await this.#anyServer(), ADMINS.k3s, 'GET', path)).text))
  }

  serverCalled(name: string | undefined): LabHost {
    const found = this.machines.find((host) => host.name === name)
    if (found === undefined) throw new Error(`no server is called ${name}`)
    return found
  }

  async kubectl(words: readonly string[], input = '', timeoutMs = 120_000): Promise<string> {
    return succeeded(
      await (await this.#anyServer()).exec([this.#parts.k3s, 'kubectl', ...words], { input, timeoutMs }),
    )
  }

  async muster(...words: string[]): Promise<string> {
    return succeeded(await (await this.#anyServer()).muster(words, { timeoutMs: TIMEOUT_MS }))
  }

  status() {
    const [status] = this.#setting.watch.view.values()
    if (status === undefined) throw new Error('no daemon answers')
    return status
  }

  /** Returns the machine of each pod that matches the label selector and is not terminating. */
  async machinesOf(selector: string): Promise<string[]> {
    const pods = await this.read(`/api/v1/pods?labelSelector=${encodeURIComponent(selector)}`, Pods)
    return pods.items.flatMap(({ metadata, spec }) =>
      metadata.deletionTimestamp ? [] : (spec.nodeName ?? []),
    )
  }

  /** Restarts all daemons, with `program` if it is given. k3s keeps running. */
  async restartDaemons(
    program: MusterProgram | null,
    env: Readonly<Record<string, string>> = {},
  ): Promise<void> {
    for (const host of this.machines) {
      await host.stop()
      if (program !== null) host.install(program)
      await host.startDaemon({ env })
      await host.untilStatus('it is ready', ({ self }) => self.stage === 'ready')
    }
    await this.#untilReady()
  }

  /** Stops asking the daemons for their status, which costs more than all their idle work. */
  withoutPolling<T>(measure: () => Promise<T>): Promise<T> {
    this.#setting.watch.stop()
    return measure().finally(() => this.#setting.watch.start())
  }

  async powerOn(host: LabHost): Promise<void> {
    await this.lab.powerOn(host)
    await host.startDaemon()
  }

  /** Waits until the running machines are ready and schedulable, all apps are healthy, and requests succeed. */
  async untilWell(running = this.machines.length): Promise<void> {
    await this.#untilReady(running)
    await eventually('all apps are healthy', async () => {
      const { items } = await this.read('/apis/apps/v1/deployments', Workloads)
      const isHealthy = items.every(
        ({ metadata, spec, status }) =>
          status.observedGeneration === metadata.generation &&
          [status.replicas, status.updatedReplicas, status.readyReplicas].every(
            (n = 0) => n === spec.replicas,
          ),
      )
      const nodes = JSON.stringify(await this.read('/api/v1/nodes', z.unknown()))
      return isHealthy && !nodes.includes('"taints"')
    })
    if (this.sites.length > 0) await this.untilQuiet(Date.now(), 3_000)
  }

  failuresSince(site: Site, from: number): Request[] {
    return this.requests.filter((one) => one.site === site && one.at >= from && one.failure !== null)
  }

  /** Waits until the requests that began after `from` have succeeded continuously for `quietMs`. */
  async untilQuiet(from: number, quietMs: number, sites: readonly string[] = this.sites): Promise<void> {
    const isQuiet = (): boolean => {
      const failedAt =
        this.requests.findLast(({ failure, site }) => failure !== null && sites.includes(site))?.at ?? 0
      // A request that hangs is reported two seconds later.
      return (this.requests.at(-1)?.at ?? 0) - 2_000 >= Math.max(from, failedAt) + quietMs
    }
    const describe = (): string => JSON.stringify(this.requests.slice(-4))
    await until('the apps answer', isQuiet, { timeoutMs: TIMEOUT_MS, everyMs: 500, describe })
  }

  #untilReady(running = this.machines.length): Promise<number> {
    return this.#setting.watch.until('all ready', (view) => isReady(view, running), TIMEOUT_MS)
  }

  /** Waits for a ready server, because heavy disk writes can briefly fail the health checks of all servers. */
  #anyServer(): Promise<LabHost> {
    return eventually('a server is ready', () =>
      this.machines.find(({ index }) => {
        const self = this.#setting.watch.view.get(index)?.self
        return self?.role === 'server' && self.stage === 'ready'
      }),
    )
  }
}

function succeeded({ exitCode, stdout, stderr }: Awaited<ReturnType<LabHost['exec']>>): string {
  if (exitCode !== 0) throw new Error(stderr || stdout)
  return stdout
}

export function withShop<T>(
  bench: Pick<Bench, 'program'>,
  parts: RealParts,
  use: (shop: Shop) => Promise<T>,
): Promise<T> {
  return withLab(
    bench,
    3,
    'k3s',
    async (setting) => {
      const shop = new Shop(setting, parts)
      await shop.start()
      return await use(shop)
    },
    { more: { address: ADDRESS }, settings: { bin: parts.k3s, args: WITH_ADD_ONS } },
  )
}
