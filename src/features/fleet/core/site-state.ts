/**
 * Decides from what a site reports what happens next at that site. The phases of a site in one run:
 *
 *   offline → differs → applying ⇄ waiting → soaking → passed, scheduled or blocked
 *           → current ───────────↗
 *
 * Every phase can lead to `failed`.
 */
import { type Baseline, hasPassed, type ReleaseRecord } from './baseline.ts'
import { type Fault, type Health, KUBERNETES_FAULT, type OpenRollout } from './health.ts'
import { appPart, canCauseFault, type Digests, formatPart, isAppPart, type Part } from './parts.ts'
import {
  computeObservation,
  NEW_SOAK,
  type Soak,
  type SoakObservation,
  type SoakRules,
  soakAfter,
} from './soak.ts'

/** `scheduled` and `blocked` sites have passed the soak, but lack a part: an image waits for a window, or for a repair. */
export type SitePhase =
  | 'offline'
  | 'differs'
  | 'current'
  | 'applying'
  | 'waiting'
  | 'soaking'
  | 'passed'
  | 'scheduled'
  | 'blocked'
  | 'failed'

export interface SiteProblem {
  readonly reason: string
  readonly hint: string | null
  /** Set if the release may have caused the problem, and a revert can reach the site. */
  readonly canRevert?: boolean
  /**
   * `needs-image` marks a fault that the image may repair, once it no longer waits for its window. `no-access` means
   * that the site refuses this computer's key, or that the key or the context is unusable.
   */
  readonly cause?: 'failed-image' | 'window' | 'needs-image' | 'no-context' | 'no-access'
}

export interface SiteChange {
  readonly part: Part
  /** The resets of settings and the newly authorized keys in this change. */
  readonly sensitive: readonly string[]
  /** Why a guard or the site's leader refuses the change. */
  readonly refusal: SiteProblem | null
  /** Set if the change does not wait for the site's wave. */
  readonly isUrgent?: boolean
}

export interface Unreachable {
  readonly kind: 'unreachable'
  readonly why: string
  /** How long ago the site was last seen, or null if that is unknown. */
  readonly lastSeenMs: number | null
}

export interface Comparison {
  readonly kind: 'compared'
  readonly changes: readonly SiteChange[]
  /** Set if the folder's image has already failed at the site, which therefore does not get it again. */
  readonly failedImage: { readonly problem: SiteProblem; readonly record: ReleaseRecord } | null
}

interface Failure {
  readonly kind: 'failed'
  readonly problem: SiteProblem
}

export type SiteScan = Comparison | Unreachable | Failure

export type HealthCheck = ({ readonly kind: 'seen' } & Health) | Unreachable | Failure

export type ChangeResult =
  | { readonly kind: 'sent' | 'unchanged' | 'declined' }
  /**
   * The site is busy or unreachable, another command has changed it meanwhile, or it cannot tell what the change would
   * delete. `hint` says what to do if the site still waits at the time limit.
   */
  | { readonly kind: 'later'; readonly why: string; readonly hint?: SiteProblem['hint'] }
  | Failure

export interface SiteState {
  readonly name: string
  readonly digests: Digests
  readonly phase: SitePhase
  readonly problem: SiteProblem | null
  /** Set while the site does not answer. */
  readonly absence: Unreachable | null
  /** The parts that the site is still to get in this run, in order. */
  readonly pending: readonly Part[]
  readonly sentParts: readonly Part[]
  /** The parts that differ, but that the site does not get now. */
  readonly withheld: { readonly parts: readonly Part[]; readonly problem: SiteProblem } | null
  /** The sensitive changes that the run's preview has shown. */
  readonly previewedChanges: readonly string[]
  readonly failedImage: Comparison['failedImage']
  readonly baseline: Baseline | null
  /** The faults that the site has now, and that are older than the release. */
  readonly oldFaults: readonly Fault[]
  /** The parts that an old fault keeps the site from testing. */
  readonly untestedParts: readonly Part[]
  readonly rollout: OpenRollout | null
  /** When the site last made progress, and the reasons for which it has waited. A new reason counts as progress. */
  readonly progress: { readonly at: number; readonly reasons: readonly string[] }
  readonly checkedAt: number
  readonly soak: Soak
}

export interface SiteRules extends SoakRules {
  /** The parts that differed at any site in the run's preview. */
  readonly releaseParts: readonly Part[]
  /** False while the run lets apps overtake images that wait for a maintenance window. */
  readonly waitsForWindow: boolean
}

/** The time that a site gets to come back from a reboot, before the run continues without it. */
export const rebootGraceMs = ({ timeoutMs }: SoakRules): number => Math.min(5 * 60_000, timeoutMs)

export const hasSoaked = ({ phase }: SiteState): boolean => ['passed', 'scheduled', 'blocked'].includes(phase)

export const isDenied = ({ problem }: SiteState): boolean => problem?.cause === 'no-access'

export const isInaccessible = (site: SiteState): boolean =>
  isDenied(site) || site.problem?.cause === 'no-context'

/** The parts that still differ at the site. */
export const missingParts = ({ pending, withheld }: SiteState): Part[] => [
  ...pending,
  ...(withheld?.parts ?? []),
]

export const newSite = (name: string, digests: Digests): SiteState => ({
  name,
  digests,
  phase: 'offline',
  problem: null,
  absence: null,
  failedImage: null,
  pending: [],
  sentParts: [],
  withheld: null,
  previewedChanges: [],
  baseline: null,
  oldFaults: [],
  untestedParts: [],
  rollout: null,
  progress: { at: 0, reasons: [] },
  checkedAt: 0,
  soak: NEW_SOAK,
})

export const failSite = (site: SiteState, problem: SiteProblem): SiteState => ({
  ...site,
  phase: 'failed',
  problem,
})

const inPhase = (site: SiteState, phase: SitePhase, reason = ''): SiteState => ({
  ...site,
  phase,
  problem: reason === '' ? null : { reason, hint: null },
})

export function afterScan(site: SiteState, scanResult: SiteScan): SiteState {
  if (scanResult.kind === 'failed') return failSite({ ...site, failedImage: null }, scanResult.problem)
  if (scanResult.kind === 'unreachable') {
    return { ...inPhase(site, 'offline', scanResult.why), absence: scanResult }
  }

  const { changes, failedImage } = scanResult
  const pending = changes.map(({ part }) => part)
  const compared = { ...site, absence: null, pending, withheld: null, failedImage, soak: NEW_SOAK }
  const [refusal] = changes.flatMap((change) => change.refusal ?? [])
  if (refusal !== undefined) return failSite(compared, refusal)
  return inPhase(compared, pending.length > 0 ? 'differs' : 'current')
}

/** Fails a site at which the folder's image has failed, unless that image belongs to an earlier release. */
export function withFailedImageJudged(site: SiteState, release: readonly Part[]): SiteState {
  if (site.failedImage === null || site.phase === 'offline') return site
  const isOtherRelease = release.length > 0 && !release.includes('image')
  const { problem, record } = site.failedImage
  const isOld = isOtherRelease || hasPassed(record, site.digests, 'image')
  return isOld ? site : failSite(site, { ...problem, canRevert: true, cause: 'failed-image' })
}

/** Decides whether the site gets its next part now (`applying`), has to wait, or has finished its soak. */
export function afterHealthCheck(
  previous: SiteState,
  health: HealthCheck,
  now: number,
  rules: SiteRules,
): SiteState {
  if (health.kind === 'failed') return failSite(previous, health.problem)
  const site = withCheckTime(previous, now)
  const elapsedMs = isFirstCheck(previous) ? 0 : now - previous.checkedAt
  if (health.kind === 'unreachable') return whileUnreachable(site, health, elapsedMs, rules)

  const { oldFaults, newFaults, apps } = faultsByAge(site, health)
  const checkedSite = withHealth(site, health, oldFaults, rules)
  const imageFailure = findImageFailure(checkedSite, newFaults)
  if (imageFailure !== null) return failSite(checkedSite, imageFailure)

  const [nextPart] = site.pending
  if (nextPart !== undefined) return beforeChange(checkedSite, nextPart, newFaults, rules)
  const observation = computeObservation({ faults: newFaults, apps })
  return waitingForRollout(checkedSite, rules) ?? afterObservation(checkedSite, observation, elapsedMs, rules)
}

const isFirstCheck = ({ phase }: SiteState): boolean => phase === 'differs' || phase === 'current'

/** The time limit for progress starts at the first health check, so that earlier waves do not use it up. */
function withCheckTime(site: SiteState, now: number): SiteState {
  const progress = isFirstCheck(site) ? { at: now, reasons: [] } : site.progress
  return { ...site, checkedAt: now, progress }
}

function withHealth(
  site: SiteState,
  health: Health,
  oldFaults: readonly Fault[],
  rules: SiteRules,
): SiteState {
  const { rollout } = health
  const untested = untestedParts(site, health, oldFaults, rules)
  // A rollout restarts pods, so the soak begins after it.
  const soak = rollout?.state === site.rollout?.state ? site.soak : NEW_SOAK
  return { ...site, absence: null, rollout, oldFaults, untestedParts: untested, soak }
}

/** A stopped OS rollout fails the site, unless the run is about to replace its image. */
function findImageFailure(site: SiteState, newFaults: readonly Fault[]): SiteProblem | null {
  const stoppedRollout = newFaults.find(({ kind, part }) => kind === 'broken' && part === 'image')
  if (stoppedRollout === undefined || site.pending.includes('image')) return null
  return { ...releaseProblem(site, stoppedRollout.why), cause: 'failed-image' }
}

/** Returns null if no rollout delays the soak. The wait for a maintenance window has no time limit. */
function waitingForRollout(site: SiteState, rules: SiteRules): SiteState | null {
  const { rollout, checkedAt } = site
  if (rollout?.state === 'running') return waitOrTimeOut(site, rollout.why, rules)
  if (rollout?.state !== 'scheduled' || !rules.waitsForWindow) return null
  return { ...inPhase(site, 'waiting', rollout.why), progress: { at: checkedAt, reasons: [] } }
}

function whileUnreachable(
  site: SiteState,
  absence: Unreachable,
  elapsedMs: number,
  rules: SiteRules,
): SiteState {
  if (site.baseline === null) return afterScan(site, absence)
  // In a large wave some request fails in every round. That does not undo a finished soak.
  if (hasSoaked(site)) return site
  const unreachable = { ...site, absence }
  if (site.pending.length > 0 || site.rollout !== null) return waitOrTimeOut(unreachable, absence.why, rules)
  return afterObservation(unreachable, { kind: 'unknown', why: absence.why }, elapsedMs, rules)
}

/** Says why the site's image waits for a maintenance window, its own or that of an earlier wave. Otherwise returns null. */
function findWindowWait({ rollout, withheld }: SiteState): string | null {
  if (withheld?.problem.cause === 'window') return withheld.problem.reason
  return rollout?.state === 'scheduled' ? rollout.why : null
}

interface FaultsByAge {
  readonly oldFaults: readonly Fault[]
  readonly newFaults: readonly Fault[]
  /** The apps that had no fault before the release. */
  readonly apps: Health['apps']
}

/** Separates the faults that are older than the release from those that the release may have caused. */
function faultsByAge(
  { baseline, failedImage, withheld }: SiteState,
  { faults: allFaults, apps }: Health,
): FaultsByAge {
  // The withheld image will replace a halted rollout, so that rollout says nothing about this release.
  const isImageWithheld = withheld?.problem.cause === 'window'
  const faults = allFaults.filter(({ part }) => part !== 'image' || !isImageWithheld)
  const oldIds = baseline?.oldFaultIds ?? []
  const isKubernetesDown = faults.some(({ id }) => id === KUBERNETES_FAULT && oldIds.includes(id))

  const isOld = ({ id, kind, part }: Fault): boolean =>
    oldIds.includes(id) ||
    (kind === 'unknown' && isKubernetesDown) ||
    (part === 'image' && failedImage !== null)

  return {
    oldFaults: faults.filter(isOld),
    newFaults: faults.filter((fault) => !isOld(fault)),
    apps: apps.filter(({ name }) => !oldIds.includes(appPart(name))),
  }
}

/** An app that was faulty before the release tests its new version only once it has been ready for a whole soak. */
function untestedParts(
  site: SiteState,
  { apps }: Health,
  oldFaults: readonly Fault[],
  rules: SiteRules,
): Part[] {
  const recoveringApps = apps
    .filter(({ steadyMs }) => steadyMs < rules.soakMs)
    .map(({ name }) => appPart(name))
    .filter((part) => site.baseline?.oldFaultIds.includes(part))
  const parts = [...oldFaults.flatMap(({ part }) => part ?? []), ...recoveringApps]
  if (site.failedImage !== null) parts.push('image')
  const record = site.baseline?.record ?? new Map()
  return parts.filter((part) => site.digests.has(part) && !hasPassed(record, site.digests, part))
}

/** An image waits for the rollout of the settings. An app waits for both rollouts, but not for a maintenance window. */
function mustPrecede(part: Part | null, nextPart: Part): boolean {
  if (isAppPart(nextPart)) return part === 'settings' || part === 'image'
  return nextPart === 'image' && part === 'settings'
}

function beforeChange(
  site: SiteState,
  nextPart: Part,
  newFaults: readonly Fault[],
  rules: SiteRules,
): SiteState {
  const { rollout } = site
  if (rollout?.state === 'running' && mustPrecede(rollout.part, nextPart)) {
    return waitOrTimeOut(site, rollout.why, rules)
  }

  const blockingFault = newFaults.find(({ part }) => mustPrecede(part, nextPart))
  if (blockingFault?.kind === 'broken') return failSite(site, releaseProblem(site, blockingFault.why))
  if (blockingFault !== undefined) return waitOrTimeOut(site, blockingFault.why, rules)

  const outage = [...site.oldFaults, ...newFaults].find(({ id }) => id === KUBERNETES_FAULT)
  if (outage !== undefined && isAppPart(nextPart)) return waitingForKubernetes(site, outage, rules)
  return inPhase(site, 'applying')
}

/** Apps wait for Kubernetes. They are withheld if the outage is older than the release, and outlasts a reboot. */
function waitingForKubernetes(site: SiteState, outage: Fault, rules: SiteRules): SiteState {
  const isLasting =
    site.oldFaults.includes(outage) && site.checkedAt - site.progress.at >= rebootGraceMs(rules)
  if (!isLasting) return waitOrTimeOut(site, outage.why, rules)
  return withholdParts(site, site.pending, { reason: outage.why, hint: 'see `muster status`' })
}

/** Lets the site wait, or fails it if it has made no progress for too long. */
function waitOrTimeOut(
  site: SiteState,
  reason: string,
  { timeoutMs }: SoakRules,
  hint?: SiteProblem['hint'],
): SiteState {
  const { at, reasons } = site.progress
  if (!reasons.includes(reason)) {
    return {
      ...inPhase(site, 'waiting', reason),
      progress: { at: site.checkedAt, reasons: [...reasons, reason] },
    }
  }
  if (site.checkedAt - at <= timeoutMs) return inPhase(site, 'waiting', reason)

  const failure = `no progress: ${reason}`
  return failSite(site, hint === undefined ? releaseProblem(site, failure) : { reason: failure, hint })
}

function afterObservation(
  site: SiteState,
  observation: SoakObservation,
  elapsedMs: number,
  rules: SiteRules,
): SiteState {
  if (observation.kind === 'unknown' && hasSoaked(site) && site.soak.verdict === 'passed') return site

  const soak = soakAfter(site.soak, observation, elapsedMs, rules)
  const soaking = { ...site, soak }
  if (soak.verdict === 'failed') return afterFailedSoak(soaking)
  if (soak.verdict === 'passed') return afterPassedSoak(soaking)
  return inPhase(soaking, soak.verdict, soak.why)
}

/** A failed soak fails the site, unless an image that may repair the fault still waits for its window. */
function afterFailedSoak(site: SiteState): SiteState {
  const { why: reason } = site.soak
  const imageWait = findWindowWait(site)
  if (imageWait === null) return failSite(site, releaseProblem(site, reason))
  const problem: SiteProblem = { reason: `${reason}; ${imageWait}`, hint: null, cause: 'needs-image' }
  return { ...site, phase: 'scheduled', problem }
}

/** The site passes only if it runs every part of the release. */
function afterPassedSoak(site: SiteState): SiteState {
  const { rollout, withheld, oldFaults, untestedParts: untested } = site
  if (withheld !== null) {
    const phase = withheld.problem.cause === 'window' ? 'scheduled' : 'blocked'
    return { ...site, phase, problem: withheld.problem }
  }

  if (rollout?.part === 'image') return inPhase(site, 'scheduled', rollout.why)
  const blockingFault = oldFaults.find(
    ({ part }) => part !== null && !isAppPart(part) && untested.includes(part),
  )
  return blockingFault === undefined ? inPhase(site, 'passed') : inPhase(site, 'blocked', blockingFault.why)
}

const LOST_HINT =
  'check whether the release has cut the site off. A revert cannot reach the site until it is online again'

function releaseProblem(site: SiteState, reason: string): SiteProblem {
  if (site.absence !== null) return { reason, hint: LOST_HINT }
  const canRevert = site.sentParts.some(canCauseFault) || site.baseline?.hasRelease === true
  return { reason, hint: 'see `muster status` and `muster app list`', canRevert }
}

export function withholdParts(site: SiteState, parts: readonly Part[], problem: SiteProblem): SiteState {
  return {
    ...inPhase(site, 'waiting', problem.reason),
    pending: site.pending.filter((part) => !parts.includes(part)),
    withheld: { parts: [...(site.withheld?.parts ?? []), ...parts], problem },
  }
}

/** Call this with the result of sending the site's next pending part. */
export function afterChange(site: SiteState, result: ChangeResult, now: number, rules: SiteRules): SiteState {
  if (result.kind === 'declined') return site
  if (result.kind === 'failed') return failSite(site, result.problem)
  if (result.kind === 'later') return waitOrTimeOut(site, result.why, rules, result.hint)

  const [part, ...pending] = site.pending
  const sentParts = result.kind === 'sent' && part !== undefined ? [...site.sentParts, part] : site.sentParts
  return {
    ...site,
    pending,
    sentParts,
    progress: { at: now, reasons: [] },
    checkedAt: now,
    soak: NEW_SOAK,
  }
}

/** A soak proves nothing about this folder if another run has replaced the release meanwhile. */
export function afterFinalScan(site: SiteState, scanResult: SiteScan): SiteState {
  if (scanResult.kind === 'failed') return failSite(site, scanResult.problem)
  if (scanResult.kind === 'unreachable') {
    return failSite(
      { ...site, absence: scanResult },
      { reason: `went offline: ${scanResult.why}`, hint: LOST_HINT },
    )
  }

  const replacedChange = scanResult.changes.find(({ part }) => !site.withheld?.parts.includes(part))
  if (replacedChange === undefined) return site
  const reason = `no longer matches the folder in ${formatPart(replacedChange.part)}`
  return failSite(site, { reason, hint: '`muster history` shows who changed the site' })
}

/** For the report: a site that has passed its soak is `blocked` if it could not get all that the folder wants. */
export function withOmissions(site: SiteState, omitted: readonly SiteProblem[]): SiteState {
  if (site.phase !== 'passed' || omitted.length === 0) return site
  const reason = omitted.map((problem) => problem.reason).join('; ')
  const hint = [...new Set(omitted.map((problem) => problem.hint))].join('; ')
  return { ...site, phase: 'blocked', problem: { reason, hint } }
}
