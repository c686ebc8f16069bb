/** Runs the lifecycle of one cluster. Each step has its power cuts, followed by all checks. */
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorText } from '../../src/core/base/error-text.ts'
import { until } from '../machines/until.ts'
import { checkReady, checkWrites, runPods, type Wait } from './checks.ts'
import { type Cut, STEPS, type StepName } from './plan.ts'
import { Power } from './power.ts'
import { api, DEFAULT, type Site } from './site.ts'
import { PREPARE, type Step, type } from './steps.ts'

const POLL_MS = 1_000
const WRITE_MS = 500

export interface LifecycleOptions {
  readonly cuts: readonly Cut[]
  /** The timeout of each check, counted from the last power cut. */
  readonly timeoutMs: number
  onCut(cut: Cut, where: string): void
  log(line: string): void
}

export class Lifecycle {
  readonly #site: Site
  readonly #options: LifecycleOptions
  readonly #power: Power
  readonly #ended = new AbortController()
  readonly #steps = new Map<StepName, Step>()

  constructor(site: Site, options: LifecycleOptions) {
    this.#site = site
    this.#options = options
    this.#power = new Power(site.lab, site.hosts, options.onCut)
  }

  /** @throws the error of the first failed check */
  async run(): Promise<void> {
    const powered = this.#power.run(this.#ended.signal).catch((error: unknown) => this.#ended.abort(error))
    try {
      for (const name of STEPS) {
        const cuts = this.#options.cuts.filter(({ step }) => step === name)
        if (name === 'form' || cuts.length > 0) await this.#runStep(name, cuts)
      }
    } catch (error) {
      throw this.#ended.signal.reason ?? error
    } finally {
      this.#ended.abort()
      await powered
    }
  }

  async #runStep(name: StepName, cuts: readonly Cut[]): Promise<void> {
    const site = this.#site
    const step = await PREPARE[name](site)
    this.#steps.set(name, step)
    this.#power.arm(cuts)
    const over = new AbortController()
    const writing = this.#write(step, over.signal)
    try {
      await this.#runCommand(step)
      await this.#wait('the cluster is ready', () => this.#checkSettled())
      // containerd unpacks an imported image only for its first pod.
      if (this.#power.pending > 0) await runPods(site, this.#wait)
      this.#power.cutNow()
      await this.#wait('the cluster is ready after the last cut', async () => {
        if (this.#power.pending > 0) throw new Error('a cut is still to come')
        await this.#checkSettled()
      })
    } finally {
      over.abort()
      await writing
    }
    await runPods(site, this.#wait)
    await this.#wait('no confirmed write is lost', () => checkWrites(site))
    const pods = site.hosts.length * site.archives.size
    this.#options.log(`ok after ${name}: ready; pods run: ${pods}; writes kept: ${site.confirmed.length}`)
  }

  /** Repeats the command only if it was not confirmed and has had no effect once the cluster is ready. */
  async #runCommand({ command, hasEffect }: Step): Promise<void> {
    if (command === undefined) return
    const { server } = this.#site
    try {
      await type(server, command)
    } catch (error) {
      this.#options.log(errorText(error))
      await this.#wait('the cluster is ready, and takes the command', async () => {
        await checkReady(this.#site)
        if ((await hasEffect?.()) === false) await type(server, command)
      })
    }
  }

  async #checkSettled(): Promise<void> {
    await checkReady(this.#site)
    if (!this.#power.isAllOn) throw new Error('not all machines are on')
    for (const [name, { hasEffect }] of this.#steps)
      if ((await hasEffect?.()) === false) throw new Error(`the step ${name} has no effect`)
  }

  /** Writes through each server in turn. */
  async #write({ keepsWrites }: Step, signal: AbortSignal): Promise<void> {
    const { servers, confirmed } = this.#site
    for (let turn = 0; !signal.aborted; await sleep(WRITE_MS)) {
      const server = [...servers][turn++ % servers.size]
      try {
        if (server === undefined || (await keepsWrites?.(server)) === false) continue
        const name = randomUUID()
        await api(server, 'POST', `${DEFAULT}/configmaps`, { metadata: { name } })
        confirmed.push(name)
      } catch {
        // A write that was not confirmed may be kept or lost.
      }
    }
  }

  readonly #wait: Wait = async (what, check) => {
    const options = { timeoutMs: this.#options.timeoutMs, everyMs: POLL_MS, signal: this.#ended.signal }
    const { pending } = this.#power
    const wasCut = () => this.#power.pending < pending
    await until(what, () => wasCut() || check().then(() => true), options)
    if (wasCut()) await this.#wait(what, check)
  }
}
