/** Runs the passes of reconcile.ts on every server: when the state of an app changes, and before readiness is judged. */
import { readFile } from 'node:fs/promises'
import { backOffMs } from '../../../core/base/back-off.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { isServer } from '../../../core/plan/plan.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import { runsControlPlane, withLocalApi } from '../../../host/distribution/control-plane.ts'
import { hasStatus } from '../../../host/distribution/kubernetes/api-error.ts'
import type { AppState } from '../app-report.ts'
import type { Apps } from '../apps.ts'
import type { Restart } from '../core/restarts.ts'
import { readConfigRecord, reconcileRestarts } from './reconcile.ts'

const POLL_INTERVAL_MS = 2_000
const RETRY_DELAY_MAX_MS = 60_000
/** A pass conflicts with those of other servers, and with each update of a workload's status. */
const ATTEMPTS_MAX = 3

/** What keeps the configuration of an app's version from being in effect. */
export interface ConfigState {
  readonly restarts: readonly Restart[]
  /** False until the version has been compared with the previous one. */
  readonly isCompared: boolean
  /** Why the last pass has failed, or null. */
  readonly error: string | null
}

export class RestartController {
  readonly #context: FeatureContext
  readonly #apps: Pick<Apps, 'states'>
  readonly #loop: ControllerLoop
  #lastPass: Promise<unknown> = Promise.resolve()
  #reconciledKey = ''

  constructor(context: FeatureContext, apps: Pick<Apps, 'states'>) {
    this.#context = context
    this.#apps = apps
    this.#loop = new ControllerLoop({
      reconcile: () => this.#reconcileIfChanged().then(() => POLL_INTERVAL_MS),
      onError: (error, failures) => {
        context.log(failures === 5 ? 'warn' : 'debug', 'app.restart-failed', { message: errorText(error) })
        return backOffMs(failures, POLL_INTERVAL_MS, RETRY_DELAY_MAX_MS)
      },
      isCoalesced: true,
    })
  }

  stop(): void {
    void this.#loop.stop()
  }

  /** Runs a pass, and returns a function that looks up the state of an app. */
  async check(): Promise<(app: AppState) => ConfigState> {
    const error = await this.#reconcile().then(() => null, errorText)
    const record = (await withLocalApi(this.#context, readConfigRecord))?.record

    return ({ name, sha256, state }) => {
      const app = record?.apps.find((recorded) => recorded.name === name)
      const isExempt = state !== 'applied' || record == null || app?.sha256 === null
      return { restarts: app?.restarts ?? [], isCompared: isExempt || app?.sha256 === sha256, error }
    }
  }

  async #reconcileIfChanged(): Promise<void> {
    const plan = this.#context.driver.plan()
    if (plan === null || !isServer(plan, this.#context.self)) return

    const states = this.#apps.states()
    if (states.length === 0 && this.#reconciledKey === '') return

    const key = JSON.stringify([plan.datastore.epoch, states])
    if (key !== this.#reconciledKey && (await this.#reconcile())) this.#reconciledKey = key
  }

  /** Returns false if this machine cannot run a pass now. */
  #reconcile(): Promise<boolean> {
    const pass = this.#lastPass.then(() => this.#runPass(1))
    this.#lastPass = pass.catch(() => undefined)
    return pass
  }

  async #runPass(attempt: number): Promise<boolean> {
    const { driver, content, clock } = this.#context
    const plan = driver.plan()
    if (plan === null || plan.datastore.remains !== null || !runsControlPlane(this.#context)) return false

    const view = {
      era: plan.era,
      index: driver.settings()?.index ?? 0,
      apps: this.#apps.states(),
      async readManifest(sha256: string): Promise<Buffer> {
        const path = await content.find(sha256)
        if (path === null) throw new Error('this server does not have the manifest of an app yet')
        return await readFile(path)
      },
    }
    try {
      await withLocalApi(this.#context, (api) => reconcileRestarts(api, clock, view))
      return true
    } catch (error) {
      if (attempt < ATTEMPTS_MAX && hasStatus(error, 409)) return await this.#runPass(attempt + 1)
      throw error
    }
  }
}
