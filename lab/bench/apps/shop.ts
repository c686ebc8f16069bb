/** Three servers with the real k3s, the example app, one with a single replica, and a customer at the shared address. */
import { spawn } from 'node:child_process'
import { constants } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import * as z from 'zod'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../k3s/with-add-ons.ts'
import type { LabHost } from '../../machines/host.ts'
import { fileIn } from '../../machines/real-program.ts'
import { until } from '../../machines/until.ts'
import { isReady } from '../../machines/view.ts'
import { type Bench, type Setting, startAll, withLab } from '../setting.ts'
import type { Request } from './client.ts'

const ADDRESS = '10.77.0.100'
export const TRAEFIK = 'app.kubernetes.io/name=traefik'
export const PATIENCE_MS = 900_000
/** The example's Ingress takes every name that no other has. Each page says the first word of its site. */
export const SITES = { replicas: 'shop.test', single: 'single.test' } as const

const SINGLE = EXAMPLE_APP.replaceAll(/(name|app): shop/g, '$1: single')
  .replace('the shop.', 'the single.')
  .replace('replicas: 3', 'replicas: 1')
  .replace('- http:', `- host: ${SITES.single}\n      http:`)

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
  readonly servers: readonly LabHost[]
  /** All that have ended, in that order. */
  readonly requests: Request[] = []
  readonly #setting: Setting
  readonly #parts: RealParts

  constructor(setting: Setting, parts: RealParts) {
    this.servers = [...setting.lab.hosts]
    this.#setting = setting
    this.#parts = parts
  }

  async open(): Promise<void> {
    const { lab } = this.#setting
    await supplyAddOns(lab, this.#parts.images)
    await startAll(this.#setting)
    await this.#untilReady()
    await until('there are two Traefiks', async () => (await this.machinesOf(TRAEFIK)).length === 2, {
      timeoutMs: PATIENCE_MS,
      everyMs: 2_000,
    })
    await this.kubectl(['apply', '-f', '-'], `${EXAMPLE_APP}---\n${SINGLE}`)
    const customer = await lab.addHost()
    const script = [process.execPath, join(import.meta.dirname, 'client.ts')]
    const [file, ...args] = customer.place.inside([...script, ADDRESS, ...Object.values(SITES)])
    const client = spawn(file, args, { stdio: ['pipe', 'pipe', 'inherit'] })
    createInterface(client.stdout).on('line', (line) => this.requests.push(JSON.parse(line)))
    await this.untilWell()
  }

  async kubectl(words: readonly string[], input = ''): Promise<string> {
    return succeeded(await this.#anyServer().exec([this.#parts.k3s, 'kubectl', ...words], { input }))
  }

  async muster(...words: string[]): Promise<string> {
    return succeeded(await this.#anyServer().muster(words, { timeoutMs: PATIENCE_MS }))
  }

  status() {
    const [status] = this.#setting.watch.view.values()
    if (status === undefined) throw new Error('no daemon answers')
    return status
  }

  /** @param selector of labels. @returns a name for each pod that stays */
  async machinesOf(selector: string): Promise<string[]> {
    const pods = Pods.parse(
      JSON.parse(await this.kubectl(['get', 'pods', '-A', '-l', selector, '-o', 'json'])),
    )
    return pods.items.flatMap(({ metadata, spec }) =>
      metadata.deletionTimestamp ? [] : (spec.nodeName ?? []),
    )
  }

  powerOff(host: LabHost): Promise<void> {
    return this.#setting.lab.powerOff(host)
  }

  async powerOn(host: LabHost): Promise<void> {
    await this.#setting.lab.powerOn(host)
    await host.startDaemon()
  }

  /** All machines are ready, all Deployments are whole, and the customer is content. */
  async untilWell(): Promise<void> {
    await this.#untilReady()
    const isWhole = async (): Promise<boolean> => {
      const { items } = Workloads.parse(JSON.parse(await this.kubectl(['get', 'deploy', '-A', '-o', 'json'])))
      return items.every(
        ({ metadata, spec, status }) =>
          status.observedGeneration === metadata.generation &&
          [status.replicas, status.updatedReplicas, status.readyReplicas].every((n) => n === spec.replicas),
      )
    }
    await until('all Deployments are whole', isWhole, { timeoutMs: PATIENCE_MS, everyMs: 3_000 })
    await this.untilQuiet(Date.now(), 5_000)
  }

  /** Until requests have succeeded for `quietMs` on end, which began after `from`. */
  async untilQuiet(from: number, quietMs: number): Promise<void> {
    const isQuiet = (): boolean => {
      const failedAt = this.requests.findLast(({ failure }) => failure !== null)?.at ?? 0
      // A request that hangs is reported two seconds later.
      return (this.requests.at(-1)?.at ?? 0) - 2_000 >= Math.max(from, failedAt) + quietMs
    }
    const describe = (): string => JSON.stringify(this.requests.slice(-4))
    await until('the apps answer', isQuiet, { timeoutMs: PATIENCE_MS, everyMs: 500, describe })
  }

  #untilReady(): Promise<number> {
    return this.#setting.watch.until('all ready', (view) => isReady(view, this.servers.length), PATIENCE_MS)
  }

  #anyServer(): LabHost {
    const { view } = this.#setting.watch
    const found = this.servers.find(({ index }) => view.get(index)?.self.stage === 'ready')
    if (found === undefined) throw new Error('no server is ready')
    return found
  }
}

function succeeded({ exitCode, stdout, stderr }: Awaited<ReturnType<LabHost['exec']>>): string {
  if (exitCode !== 0) throw new Error(stderr || stdout)
  return stdout
}

export function withShop<T>(bench: Bench, parts: RealParts, use: (shop: Shop) => Promise<T>): Promise<T> {
  return withLab(
    bench,
    3,
    'k3s',
    async (setting) => {
      const shop = new Shop(setting, parts)
      await shop.open()
      return await use(shop)
    },
    { more: { address: ADDRESS }, settings: { bin: parts.k3s, args: WITH_ADD_ONS } },
  )
}
