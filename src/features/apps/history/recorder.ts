/**
 * Records each app version that enters the plan, whichever command put it there. Every server records. The leader also
 * deletes the image archives that nothing needs, and old versions when space runs out.
 */

import { readFile } from 'node:fs/promises'
import { backOffMs } from '../../../core/base/back-off.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import { ARCHIVES_CHARACTERS_MAX } from '../../../core/kubernetes/app-archives.ts'
import { manifestsOf } from '../../../core/kubernetes/settings.ts'
import { isServer, type Plan } from '../../../core/plan/plan.ts'
import { fullImageName } from '../../../core/status/apps/images.ts'
import { ControllerLoop } from '../../../host/base/controller-loop.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import { leadsControlPlane, withLocalApi } from '../../../host/distribution/control-plane.ts'
import type { ApiRequester } from '../../../host/distribution/kubernetes/objects.ts'
import { mapPods } from '../../../host/distribution/kubernetes/pods.ts'
import type { Readiness } from '../api.ts'
import type { AppState } from '../app-report.ts'
import {
  ageTrimReports,
  EMPTY_APP_HISTORY,
  type History,
  missingArchives,
  neededArchives,
  type ObservedOutcome,
  type ObservedPlanApps,
  recordOutcome,
  recordRollback,
  recordVersions,
  trimOldest,
  undecidedVersions,
  unusedArchives,
} from '../core/history.ts'
import { computeOutcome, type OpenRollback } from '../core/outcomes.ts'
import { collectImageReports } from '../image-reports.ts'
import { readyApps } from '../workload-routes.ts'
import { createPlanObserver } from './observe.ts'
import { changeHistory } from './store.ts'

const POLL_INTERVAL_MS = 2_000
/** How often pods and disks are checked. Machines also get this time to free space before the next version is deleted. */
const RECHECK_INTERVAL_MS = 60_000
/** How often the leader observes a new version, and for how long. Later it does so at each recheck. */
const OBSERVE_INTERVAL_MS = 5_000
const NEW_VERSION_WINDOW_MS = 2 * 60_000

/** Returns a key that changes with the plan's manifests and archives, and when the datastore is replaced. */
const buildAppsKey = (plan: Plan | null): string =>
  JSON.stringify([
    plan?.datastore.epoch,
    plan?.settings.k3s?.manifests,
    plan?.archives?.map(({ sha256 }) => sha256),
  ])

const imagesOfPods = async (api: ApiRequester): Promise<string[]> =>
  (
    await mapPods(api, {}, ({ spec, isFinished }) =>
      isFinished ? [] : [...spec.initContainers, ...spec.containers].map(({ image }) => fullImageName(image)),
    )
  ).flat()

/** This server's view of the current apps. */
interface AppObserver {
  states(): Promise<readonly AppState[]>
  readiness(): Promise<readonly Readiness[]>
}

export class HistoryRecorder {
  readonly #context: FeatureContext
  readonly #apps: AppObserver
  readonly #loop: ControllerLoop
  readonly #observe: ReturnType<typeof createPlanObserver>
  #history: History = EMPTY_APP_HISTORY
  /** The key of the apps at the last pass, since when it has been the same, and when the next pass is due. */
  #lastPass = { key: '', since: 0, until: 0 }
  #trimmedAt: number

  constructor(context: FeatureContext, apps: AppObserver) {
    this.#apps = apps
    this.#context = context
    this.#observe = createPlanObserver(context.content.find)
    this.#trimmedAt = context.clock.monotonic()
    this.#loop = new ControllerLoop({
      reconcile: () => this.#reconcile().then(() => POLL_INTERVAL_MS),
      onError: (error, failures) => {
        context.log(failures === 10 ? 'warn' : 'debug', 'app.history-failed', { message: errorText(error) })
        return backOffMs(failures, POLL_INTERVAL_MS, RECHECK_INTERVAL_MS / 4)
      },
      isCoalesced: true,
    })
  }

  stop(): void {
    void this.#loop.stop()
  }

  problems(): HostProblem[] {
    const { apps } = this.#history
    const archives = this.#context.driver.plan()?.archives ?? []
    const problems = apps.flatMap(({ name, versions, isRemoved }): HostProblem[] => {
      const lostArchives = isRemoved
        ? []
        : versions.slice(-1).flatMap((version) => missingArchives(version, archives))
      return lostArchives.slice(0, 1).map(({ images }) => ({
        code: `app.no-image.${name}`,
        message: `the cluster no longer has the uploaded image ${images[0]} of ${name}, so backups lack it too`,
        hint: `run \`muster app apply FILE --name ${name} --image ARCHIVE\``,
      }))
    })

    const trimmedApps = apps.flatMap(({ name, isTrimmed }) => (isTrimmed ? name : []))
    if (trimmedApps.length > 0) {
      problems.push({
        code: 'app.history-trimmed',
        message: `muster deleted the oldest versions of ${joinNames(trimmedApps)} with their images, because a disk or the list of uploaded images was nearly full`,
        hint: 'free up disk space; `muster app history NAME` lists the remaining versions. This warning ends after a day, or with the app’s next version',
      })
    }
    return problems
  }

  /** Records the current plan now. Does nothing on an agent. */
  async record(): Promise<void> {
    const plan = this.#usablePlan()
    if (plan !== null) await withLocalApi(this.#context, (api) => this.#record(api, plan))
  }

  /** Records the current plan now, and how its apps have fared. Does nothing on an agent. */
  async recordOutcomes(): Promise<void> {
    const plan = this.#usablePlan()
    if (plan === null) return
    await withLocalApi(this.#context, async (api) => {
      await this.#record(api, plan)
      await this.#recordOutcomes(api)
    })
  }

  markRollback(api: ApiRequester, app: string, rollback: OpenRollback | null): Promise<void> {
    return this.#updateHistory(api, (history) => recordRollback(history, app, rollback))
  }

  /** Returns the archives that a kept version or a pod needs, or null if this machine cannot tell. */
  async neededArchiveChecksums(): Promise<ReadonlySet<string> | null> {
    const plan = this.#usablePlan()
    return (
      plan &&
      (await withLocalApi(this.#context, async (api) => {
        const observed = await this.#record(api, plan)
        return neededArchives(this.#history, observed, await imagesOfPods(api))
      }))
    )
  }

  /** Returns the plan if this machine is a server, unless the datastore is being replaced. */
  #usablePlan(): Plan | null {
    const plan = this.#context.driver.plan()
    const isUsable = plan?.settings.k3s != null && plan.datastore.remains === null
    return isUsable && isServer(plan, this.#context.self) ? plan : null
  }

  async #updateHistory(api: ApiRequester, change: (history: History) => History): Promise<void> {
    this.#history = await changeHistory(api, change, async (sha256) => {
      const path = await this.#context.content.find(sha256)
      if (path === null) throw new Error('this server no longer has the manifest')
      return await readFile(path)
    })
  }

  async #record(api: ApiRequester, plan: Plan): Promise<ObservedPlanApps> {
    const observed = await this.#observe(api, plan)
    const { self, clock } = this.#context
    await this.#updateHistory(api, (history) =>
      ageTrimReports(recordVersions(history, observed), self, clock.now()),
    )
    return observed
  }

  async #recordOutcomes(api: ApiRequester): Promise<void> {
    const undecided = undecidedVersions(this.#history)
    if (undecided.length === 0) return

    // Read the states first. Readiness that was read before a manifest was applied describes the previous version.
    const states = await this.#apps.states()
    const isApplied = states.some(
      ({ name, state }) => state === 'applied' && undecided.some((version) => version.name === name),
    )
    const readiness = isApplied ? await this.#apps.readiness().catch(() => []) : []

    const outcomes = undecided.flatMap((version): ObservedOutcome | [] => {
      const isThisVersion = ({ name, sha256 }: Pick<AppState, 'name' | 'sha256'>): boolean =>
        name === version.name && sha256 === version.sha256

      const state = states.find(isThisVersion)
      const appReadiness = readiness.find(isThisVersion)
      const outcome = state && computeOutcome(state, appReadiness)
      return outcome ? { ...version, outcome, steadyMs: appReadiness?.steadyMs } : []
    })
    await this.#updateHistory(api, (history) => outcomes.reduce(recordOutcome, history))
  }

  async #reconcile(): Promise<void> {
    const { clock } = this.#context
    const plan = this.#usablePlan()
    if (plan === null) this.#history = EMPTY_APP_HISTORY

    const hasApps =
      plan?.archives !== undefined ||
      plan?.settings.k3s?.manifests !== undefined ||
      this.#history.apps.length > 0
    const key = buildAppsKey(plan)
    if (
      plan === null ||
      !hasApps ||
      (key === this.#lastPass.key && clock.monotonic() < this.#lastPass.until)
    ) {
      return
    }

    await withLocalApi(this.#context, async (api) => {
      const observed = await this.#record(api, plan)
      const since = key === this.#lastPass.key ? this.#lastPass.since : clock.monotonic()
      if (leadsControlPlane(this.#context)) {
        await this.#recordOutcomes(api)
        await this.#prune(api, plan, observed)
      }
      this.#lastPass = {
        key,
        since,
        until: clock.monotonic() + this.#nextPassDelayMs(observed, clock.monotonic() - since),
      }
    })
  }

  #nextPassDelayMs({ unreadApps }: ObservedPlanApps, unchangedMs: number): number {
    if (unreadApps.length > 0) return POLL_INTERVAL_MS
    const isObserving = unchangedMs < NEW_VERSION_WINDOW_MS && undecidedVersions(this.#history).length > 0
    return isObserving && leadsControlPlane(this.#context) ? OBSERVE_INTERVAL_MS : RECHECK_INTERVAL_MS
  }

  async #prune(api: ApiRequester, plan: Plan, observed: ObservedPlanApps): Promise<void> {
    const { clock, driver } = this.#context
    const sinceTrimMs = clock.monotonic() - this.#trimmedAt
    // Listing the pods is expensive, so first assume the best case: no pod uses an image, and all apps are ready.
    const hasUnused = unusedArchives(this.#history, observed, []).length > 0
    const canTrim =
      trimOldest(
        this.#history,
        observed,
        [],
        observed.apps.map(({ name }) => name),
      ) !== this.#history
    const mustTrim = canTrim && sinceTrimMs >= RECHECK_INTERVAL_MS && (await this.#isSpaceLow(observed))
    if (!hasUnused && !mustTrim) return

    const podImages = await imagesOfPods(api)
    if (mustTrim && unusedArchives(this.#history, observed, podImages).length === 0) {
      const ready = await readyApps(this.#context)
      await this.#updateHistory(api, (history) => trimOldest(history, observed, podImages, ready))
      this.#trimmedAt = clock.monotonic()
    }

    // Delete one archive. That changes the plan, and so starts the next pass.
    const [unused] = unusedArchives(this.#history, observed, podImages)
    if (unused === undefined || buildAppsKey(driver.plan()) !== buildAppsKey(plan)) return

    const { app, sha256, images } = unused
    const basis = {
      app: {
        name: app,
        sha256: manifestsOf(plan.settings.k3s).find(({ name }) => name === app)?.sha256 ?? null,
      },
    }
    await driver.command(
      { verb: 'archives', app, add: null, drop: [sha256] },
      {
        who: 'muster',
        why: `no kept version of ${app} needs this upload of ${images[0]}`,
        operator: null,
        basis,
      },
    )
  }

  async #isSpaceLow({ archives }: ObservedPlanApps): Promise<boolean> {
    if (JSON.stringify(archives).length > 0.75 * ARCHIVES_CHARACTERS_MAX) return true
    return (await collectImageReports(this.#context)).some(({ report }) => report?.isDiskLow)
  }
}
