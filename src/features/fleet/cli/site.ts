/** Scans, observes and changes one site. Each step reads the site again, so a run can continue the work of another. */

import { CliError } from '../../../cli/framework/errors.ts'
import { isOutdated } from '../../../cli/framework/outdated.ts'
import { KEEP_WAITING, queryDaemon, type RequestError, waitFor } from '../../../cli/framework/query-daemon.ts'
import { ConfigError, type ConfigIssue } from '../../../config/config-error.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { hasKubernetes, type StatusDocument } from '../../../core/status/status.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { APP_ROUTES } from '../../apps/api.ts'
import { ALL_APPS } from '../../apps/app-report.ts'
import { RELEASE_ROUTES } from '../../apps/release-api.ts'
import { retryAfterOf, retryIfBusy } from '../../sealed-settings/cli/busy-receiver.ts'
import {
  EMPTY_RELEASE_RECORD,
  type RecordEntry,
  type RecordKey,
  type RecordUpdate,
  type ReleaseRecord,
} from '../core/baseline.ts'
import { awaitsImageReport, isSiteBusy } from '../core/guards.ts'
import { clusterHealth, isKubernetesDown, type OpenRollout } from '../core/health.ts'
import { appPart, type Digests, isAppPart, type Part } from '../core/parts.ts'
import type {
  ChangeResult,
  Comparison,
  HealthCheck,
  SiteChange,
  SiteProblem,
  SiteScan,
  Unreachable,
} from '../core/site-state.ts'
import { compareApp, compareRetiredApp, mayAppDiffer } from './app-differences.ts'
import {
  type ComparePart,
  compareImage,
  compareSealed,
  compareSettings,
  type Difference,
  type Site,
} from './differences.ts'
import { compareLabels, compareRevoked } from './key-differences.ts'
import {
  findRelayAnswer,
  isSiteUnreachable,
  isUncertain,
  lastSeenMs,
  needsRetryFlag,
  toSiteProblem,
} from './problems.ts'
import { readAppHealth, readDrift } from './site-apps.ts'
import type { SiteAccess } from './waves.ts'

const SCAN_ATTEMPTS_MAX = 4
const RETRY_INTERVAL_MS = 6_000
const NO_ANSWER = 'the cluster does not answer'
const NO_LEADER: Unreachable = { kind: 'unreachable', why: 'the cluster has no leader', lastSeenMs: 0 }

export class RemoteSite implements SiteAccess {
  readonly name: string
  readonly digests: Digests
  readonly site: Site
  /** A skipped site gets nothing except the revocation of keys. */
  readonly isSkipped: boolean
  /** The lines that describe how the site differs, from the preview and from the changes that followed. */
  differences: readonly string[] = []
  /** What the preview has found that a run neither changes nor fails for. */
  readonly notes = new Set<string>()
  /** The differences that the site cannot get now, and that do not hold up its other parts. */
  readonly omittedParts = new Map<Part, SiteProblem>()
  /** The changes whose receiver was busy. They wait until the waves have ended. */
  readonly #postponed = new Map<Part, Difference>()
  /** The mistakes in the folder that only this site could reveal. */
  readonly configErrors: ConfigIssue[] = []
  /** Whether this run has begun to send a change. */
  isChanged = false
  /** The comparisons in the order in which the site gets the parts. */
  readonly #comparisons: ReadonlyMap<Part, ComparePart>
  /** The last rollout that this run has started, and the lowest plan index that can contain it. */
  #startedRollout: { readonly part: OpenRollout['part']; readonly planIndex: number } | null = null
  /** The comparisons whose guard has let the site continue earlier in this run. */
  readonly #accepted = new Set<ComparePart>()
  #hasPreview = false

  constructor(site: Omit<Site, 'note' | 'omit'>, isSkipped: boolean) {
    this.name = site.name
    this.site = {
      ...site,
      note: (text) => this.notes.add(text),
      omit: (part, problem) => this.omittedParts.set(part, problem),
    }
    this.isSkipped = isSkipped
    this.digests = computeDigests(this.site)

    const bucket: [Part, ComparePart] = ['bucket', compareSealed('bucket')]
    const comparisons: [Part, ComparePart][] = [
      ['revoked', compareRevoked],
      ...(site.bucket === null ? [] : [bucket]),
      ['webhook', compareSealed('webhook')],
      ['heartbeat', compareSealed('heartbeat')],
      ['settings', compareSettings],
      ['labels', compareLabels],
      ['image', compareImage],
      ...site.apps.map((app): [Part, ComparePart] => [appPart(app.name), compareApp(app)]),
      ...site.retired.map((name): [Part, ComparePart] => [appPart(name), compareRetiredApp(name)]),
      // The bucket is removed last, so that it receives the final backups of the apps' volumes.
      ...(site.bucket === null ? [bucket] : []),
    ]
    this.#comparisons = new Map(isSkipped ? comparisons.slice(0, 1) : comparisons)
  }

  async scan(): Promise<SiteScan> {
    try {
      return await this.#scanWithRetries()
    } catch (error) {
      return { kind: 'failed', problem: toSiteProblem(error, this.site) }
    } finally {
      this.#hasPreview = true
    }
  }

  /** A site that has answered once counts as offline only while a rollout reboots it. */
  #scanWithRetries(): Promise<Comparison | Unreachable> {
    let status: StatusDocument | null = null
    let attempts = 0

    const compare = async (): Promise<Comparison | Unreachable> => {
      attempts += 1
      status = await this.#fetchStatus()
      // A member without a leader may report old values.
      return status.cluster.leader === null ? NO_LEADER : await this.#compareAll(status)
    }

    const onFailure = (error: RequestError): Unreachable | typeof KEEP_WAITING => {
      if (!isSiteUnreachable(error)) throw error
      const reason = errorText(error)
      if (status === null && findRelayAnswer(error)?.kind !== 'limit') {
        return {
          kind: 'unreachable',
          why: reason,
          lastSeenMs: this.isChanged ? 0 : lastSeenMs(error, this.site),
        }
      }
      if (status !== null && clusterHealth(status).rollout !== null) return { ...NO_LEADER, why: reason }
      if (attempts === SCAN_ATTEMPTS_MAX) throw error
      return KEEP_WAITING
    }

    return waitFor({ request: compare, intervalMs: RETRY_INTERVAL_MS, check: (scan) => scan, onFailure })
  }

  async #compareAll(status: StatusDocument): Promise<Comparison> {
    const appParts = this.isSkipped ? [] : await this.#appsToCompare(status)
    for (const part of this.omittedParts.keys()) {
      if (!this.#postponed.has(part)) this.omittedParts.delete(part)
    }

    const changes: SiteChange[] = []
    const lines: string[] = []
    let failedImage: Comparison['failedImage'] = null
    for (const [part, compare] of this.#comparisons) {
      if (this.#postponed.has(part)) continue
      if (isAppPart(part) && !appParts.includes(part)) continue
      // A Kubernetes that is down must not block the settings or the image that repair it.
      if (isAppPart(part) && isKubernetesDown(status)) {
        changes.push({ part, sensitive: [], refusal: null })
        lines.push(`${part.replace('.', ' ')} is compared once Kubernetes is healthy`)
        continue
      }

      const { difference, error } = await this.#compareAndCheck(compare, status)
      if (error instanceof ConfigError) this.configErrors.push(...error.faults)
      const refusal = error === null ? null : toSiteProblem(error, this.site)
      if (refusal !== null && needsRetryFlag(error)) {
        failedImage = { problem: refusal, record: (await this.readRecord()) ?? EMPTY_RELEASE_RECORD }
      } else if (difference !== null || refusal !== null) {
        changes.push({ part: difference?.part ?? part, sensitive: difference?.sensitive ?? [], refusal })
        lines.push(...(difference?.lines ?? []))
      }
    }

    for (const { reason } of this.omittedParts.values()) lines.push(reason)
    const { rollout, faults } = clusterHealth(status)
    const unfinished = [rollout ?? [], faults.filter(({ part }) => part !== null)].flat()
    if (!this.#hasPreview) {
      this.differences = [...lines, ...new Set(unfinished.map(({ why: reason }) => reason))]
    }
    return { kind: 'compared', changes, failedImage }
  }

  /** Returns the difference also if it is refused, so that the preview can show it. */
  async #compareAndCheck(compare: ComparePart, status: StatusDocument) {
    let difference: Difference | null = null
    try {
      difference = await compare(this.site, status)
      await difference?.guard?.()
      this.#accepted.add(compare)
      await difference?.check?.().catch(async (error: unknown) => {
        if (needsRetryFlag(error) || !(await this.#isBusySince(status))) throw error
      })
      return { difference, error: null }
    } catch (error) {
      // A guard may have wrapped the request's error, which the scan's retries need.
      if (isSiteUnreachable(error)) throw error instanceof CliError ? error.cause : error
      // A rollout or a brief outage can stop Kubernetes during the comparison. The guard runs again before the change.
      if (isUncertain(error) && (this.#accepted.has(compare) || (await this.#isBusySince(status)))) {
        this.#accepted.add(compare)
        return { difference, error: null }
      }
      return { difference, error }
    }
  }

  /** Whether the site was busy at the time of `status`, or is busy now. */
  async #isBusySince(status: StatusDocument): Promise<boolean> {
    return isSiteBusy(status) || isSiteBusy(await this.#fetchStatus())
  }

  async #appsToCompare(status: StatusDocument): Promise<Part[]> {
    const { apps, retired, context } = this.site
    const routes = context.connect({}).routes(APP_ROUTES)
    const query = isKubernetesDown(status) ? {} : ({ objects: '1', check: ALL_APPS } as const)
    const installedApps = hasKubernetes(status) ? await routes.apps(query) : []

    const names = installedApps.map(({ name }) => name)
    const unlistedNames = names.filter((name) => !this.#comparisons.has(appPart(name)))
    if (unlistedNames.length > 0) {
      this.notes.add(`apps that the folder does not name: ${unlistedNames.join(', ')}`)
    }

    const differingNames = apps
      .filter((app) => mayAppDiffer(app, installedApps, this.site))
      .map(({ name }) => name)
    return [...differingNames, ...retired.filter((name) => names.includes(name))].map(appPart)
  }

  /** Adds the changes that were made with kubectl to the preview, and in a dry run also the site's faults. */
  async inspect(): Promise<void> {
    const { drift, unknown } = await readDrift(this.site)
    const health = this.site.options.dryRun ? await this.checkHealth() : null
    const faults = health?.kind === 'seen' ? health.faults.map(({ why: reason }) => reason) : []
    for (const note of [...faults, ...unknown]) if (!this.differences.includes(note)) this.notes.add(note)
    this.differences = [...this.differences, ...drift]
  }

  async checkHealth(): Promise<HealthCheck> {
    try {
      const status = await this.#fetchStatus()
      if (status.cluster.leader === null) return NO_LEADER
      const cluster = clusterHealth(status)
      const { apps, faults } = await readAppHealth(this.site, status)
      const rollout = this.#unreportedRollout(status) ?? cluster.rollout
      return { kind: 'seen', rollout, apps, faults: [...cluster.faults, ...faults] }
    } catch (error) {
      if (isSiteUnreachable(error)) return { kind: 'unreachable', why: NO_ANSWER, lastSeenMs: 0 }
      return { kind: 'failed', problem: toSiteProblem(error, this.site) }
    }
  }

  /** Returns the rollout that this run has started, while the status does not show its start or its result yet. */
  #unreportedRollout(status: StatusDocument): OpenRollout | null {
    if (this.#startedRollout === null) return null
    const { part, planIndex } = this.#startedRollout

    if ((status.cluster.planIndex ?? 0) < planIndex) {
      return { part, state: 'running', why: 'the change has not reached this member' }
    }

    const release = this.site.image?.release
    if (part !== 'image' || release === undefined || !awaitsImageReport(status, release)) return null
    return { part, state: 'running', why: 'the rollout has ended, but not all machines report this image' }
  }

  async readRecord(): Promise<ReleaseRecord | null> {
    const reply = await queryDaemon(() =>
      this.site.context.connect({}).routes(RELEASE_ROUTES).releaseRecord(),
    )
    if (reply.kind === 'cannot-tell') return null
    return new Map(Object.entries(reply.value.record) as [RecordKey, RecordEntry][])
  }

  async writeRecord(update: RecordUpdate): Promise<boolean> {
    if (update.size === 0) return true
    const routes = this.site.context.connect({}).routes(RELEASE_ROUTES)
    const reply = await queryDaemon(() => routes.recordRelease({ entries: Object.fromEntries(update) }))
    return reply.kind === 'answered'
  }

  async change(part: Part, approve: (change: SiteChange) => Promise<boolean>): Promise<ChangeResult> {
    let wasBusy = false
    let isSending = false
    try {
      const status = await this.#fetchStatus()
      if (status.cluster.leader === null) return { kind: 'later', why: NO_LEADER.why }
      const difference = await this.#comparisons.get(part === 'keys' ? 'settings' : part)?.(this.site, status)
      if (!difference) return { kind: 'unchanged' }

      this.#printNewLines(difference.lines)
      await difference.guard?.()
      const { sensitive = [], isUrgent = false } = difference
      const change = { part: difference.part ?? part, sensitive, isUrgent, refusal: null }
      if (!(await approve(change))) return { kind: 'declined' }

      wasBusy = isSiteBusy(status)
      this.isChanged = true
      isSending = true
      const rollout = await difference
        .send()
        .catch((error: unknown) => this.#postponeIfBusy(part, difference, error))
      if (rollout !== null) {
        this.#startedRollout = { part: rollout, planIndex: (status.cluster.planIndex ?? 0) + 1 }
      }
      return { kind: 'sent' }
    } catch (error) {
      if (isSiteUnreachable(error)) return { kind: 'later', why: NO_ANSWER }

      const problem = toSiteProblem(error, this.site)
      if (isUncertain(error)) return { kind: 'later', why: problem.reason, hint: problem.hint }

      const mayBeTransient =
        isOutdated(error) ||
        wasBusy ||
        (isSending && (await this.#fetchStatus().then(isSiteBusy, isSiteUnreachable)))
      if (mayBeTransient) return { kind: 'later', why: problem.reason }
      return { kind: 'failed', problem: { ...problem, canRevert: isSending && isAppPart(part) } }
    }
  }

  #postponeIfBusy(part: Part, difference: Difference, error: unknown): null {
    if (retryAfterOf(error) === null) throw error
    this.#postponed.set(part, difference)
    this.omittedParts.set(part, toSiteProblem(error, this.site))
    this.site.context.printNote(`the ${part} is tested again after the waves, because its receiver is busy`)
    return null
  }

  /** Returns false if a receiver is still busy. */
  async sendPostponed(): Promise<boolean> {
    for (const [part, { send }] of this.#postponed) {
      try {
        await retryIfBusy(this.site.context, send)
        this.omittedParts.delete(part)
      } catch (error) {
        this.omittedParts.set(part, toSiteProblem(error, this.site))
        if (retryAfterOf(error) !== null) return false
      }
    }
    return true
  }

  /** Prints the lines of a change that the preview has not shown. */
  #printNewLines(lines: readonly string[]): void {
    if (lines.every((line) => this.differences.includes(line))) return
    for (const line of lines) this.site.context.printNote(line)
    this.differences = [...this.differences, ...lines]
  }

  async #fetchStatus(): Promise<StatusDocument> {
    const { name, network, context } = this.site
    const status = await context.connect({}).status()
    if (network === null || status.cluster.network === network) return status
    throw new CliError(
      'MUSTER_E_REFUSED',
      `the context ${name} leads to the network ${status.cluster.network}, but the folder expects ${network}`,
      `correct the context, or set sites.${name}.network in fleet.yaml`,
    )
  }
}

function computeDigests({ settings, image, apps }: Site): Digests {
  const digests = new Map<Part, string>(apps.map(({ name, sha256 }) => [appPart(name), sha256]))
  const withoutKeys = { ...settings?.cluster, operators: undefined, readers: undefined }
  if (settings !== null) digests.set('settings', sha256Hex(JSON.stringify(withoutKeys)))
  if (image !== null) digests.set('image', sha256Hex(image.release.images.map(({ digest }) => digest).join()))
  return digests
}
