/**
 * Runs the waves in order. This file only queries the sites and acts on them; every decision is made in ../core.
 *
 * The sites of the first wave are the pilots. A mark is an entry in the pilots' release records. It says that a site of
 * a later wave is being changed, and has not passed its soak yet (../core/baseline.ts).
 */
import { setMaxListeners } from 'node:events'
import type { Clock } from '../../../host/base/clock.ts'
import { limitConcurrency } from '../../../host/base/limit-concurrency.ts'
import {
  buildBaseline,
  EMPTY_RELEASE_RECORD,
  isPart,
  type RecordKey,
  type RecordUpdate,
  type ReleaseRecord,
  recordBeforeChange,
  siteKey,
} from '../core/baseline.ts'
import type { Digests, Part } from '../core/parts.ts'
import {
  afterChange,
  afterFinalScan,
  afterHealthCheck,
  afterScan,
  type ChangeResult,
  type HealthCheck,
  hasSoaked,
  isDenied,
  isInaccessible,
  missingParts,
  newSite,
  type SiteChange,
  type SiteScan,
  type SiteState,
  withFailedImageJudged,
} from '../core/site-state.ts'
import { NEW_SOAK } from '../core/soak.ts'
import {
  acceptanceRecord,
  type FailureAllowance,
  type Halt,
  losesMark,
  needsMark,
  refuseChange,
  substitutePilot,
  type WaveRules,
  type WaveVerdict,
  waitsForWindow,
  waveVerdict,
} from '../core/wave.ts'

/** Each request is a new connection. These limits keep a run near the default connection rate of a rendezvous. */
export const CONCURRENT_READS_MAX = 48
const POLL_INTERVAL_PER_SITE_MS = 100
const POLL_INTERVAL_MS = 3_000
const CONCURRENT_CHANGES_MAX = 16

/** The operations on one site. The simulation replaces them. */
export interface SiteAccess {
  readonly name: string
  readonly digests: Digests
  scan(): Promise<SiteScan>
  checkHealth(): Promise<HealthCheck>
  /** Returns null if the site keeps no record, or cannot read it now. */
  readRecord(): Promise<ReleaseRecord | null>
  /** Returns whether the site has stored the entries. */
  writeRecord(entries: RecordUpdate): Promise<boolean>
  /** Compares one part again, and sends the change if `approve` agrees. */
  change(part: Part, approve: (change: SiteChange) => Promise<boolean>): Promise<ChangeResult>
}

export interface Wave<Site = SiteAccess> {
  readonly name: string
  readonly soakMs: number
  readonly allowance: FailureAllowance
  readonly sites: readonly Site[]
}

export interface WaveRunOptions {
  readonly timeoutMs: number
  /** Ends the run when only reboots remain that wait for a maintenance window. */
  readonly exitsIfScheduled: boolean
  /** Whether the run covers the whole folder, so that its release can count as passed. */
  readonly isComplete: boolean
  readonly clock: Pick<Clock, 'monotonic' | 'sleep'>
  readonly progress: {
    begin(title: string, sites: readonly string[], soakMs: number): void
    update(site: SiteState): void
    warn(text: string): void
    end(): void
  }
}

export type RunOutcome = { readonly kind: 'passed' | 'scheduled' } | (Halt & { readonly wave: string })

export class WaveRunner {
  #waves: readonly Wave[]
  /** Whether a site of a later wave goes first, because no site of the first wave takes part in the run. */
  #hasSubstitute = false
  readonly #options: WaveRunOptions
  readonly #states = new Map<SiteAccess, SiteState>()
  readonly #limitReads = limitConcurrency(CONCURRENT_READS_MAX)
  readonly #limitChanges = limitConcurrency(CONCURRENT_CHANGES_MAX)
  /** The sites that the records of the first wave mark as unconfirmed. */
  readonly #unconfirmedMarks = new Set<RecordKey>()
  /** The parts that differed at any site in the preview. */
  #release: readonly Part[] = []
  /** The index of the first wave whose image waits for a maintenance window. */
  #scheduledWave: number | null = null

  constructor(waves: readonly Wave[], options: WaveRunOptions) {
    this.#waves = waves
    this.#options = options
  }

  /** After `preview`, these are the waves that the run goes through. */
  get waves(): readonly Wave[] {
    return this.#waves
  }

  /** The sites to which the key gives no access. The run continues without them, but must not count as a success. */
  get denied(): string[] {
    return [...this.#states.values()]
      .filter(isDenied)
      .map(({ name }) => name)
      .sort()
  }

  stateOf(site: SiteAccess): SiteState {
    return this.#states.get(site) ?? newSite(site.name, site.digests)
  }

  /** Compares all sites with the folder. The parts that differ anywhere are the run's release. */
  async preview(): Promise<void> {
    const sites = this.#waves.flatMap((wave) => wave.sites)
    await Promise.all(sites.map((site) => this.#previewSite(site)))
    this.#release = this.#pendingIn(this.#waves)
    for (const site of sites) this.#setState(site, withFailedImageJudged(this.stateOf(site), this.#release))

    // A site that was inaccessible before the run says nothing about the release.
    this.#keepSites((site) => !isInaccessible(this.stateOf(site)))
    this.#ensurePilot()
    this.#waves = this.#waves.filter((wave) => wave.sites.length > 0)
  }

  #keepSites(isKept: (site: SiteAccess) => boolean): void {
    this.#waves = this.#waves.map((wave) => ({ ...wave, sites: wave.sites.filter(isKept) }))
  }

  /** If the first wave is empty and there is something to change, moves one site into a new first wave of its own. */
  #ensurePilot(): void {
    const [firstWave] = this.#waves
    if (firstWave === undefined || firstWave.sites.length > 0 || this.#release.length === 0) return

    const pilot = substitutePilot(this.#statesIn(this.#waves), this.#release)
    const isPilot = ({ name }: SiteAccess): boolean => name === pilot?.name
    const pilotWave = this.#waves.find(({ sites }) => sites.some(isPilot))
    if (pilot === undefined || pilotWave === undefined) return

    this.#keepSites((site) => !isPilot(site))
    const soakMs = Math.max(firstWave.soakMs, pilotWave.soakMs)
    this.#waves = [{ ...pilotWave, soakMs, sites: pilotWave.sites.filter(isPilot) }, ...this.#waves]
    this.#hasSubstitute = true
    this.#options.progress.warn(
      `no site of the first wave (${firstWave.name}) takes part in this run, so ${pilot.name} goes first as the pilot`,
    )
  }

  /** Call this after `preview`. The first pass lets apps overtake images, and the second waits for the windows. */
  async run(): Promise<RunOutcome> {
    const firstPassOutcome = await this.#runWaves(0, false)
    const scheduledWave = this.#scheduledWave
    if ('wave' in firstPassOutcome || scheduledWave === null) return firstPassOutcome

    if (this.#options.exitsIfScheduled) return { kind: 'scheduled' }
    this.#scheduledWave = null
    return await this.#runWaves(scheduledWave, true)
  }

  async #runWaves(from: number, waitsForWindows: boolean): Promise<RunOutcome> {
    for (const [index, wave] of this.#waves.entries()) {
      if (index < from) continue
      const pilotHalt = index > 1 ? await this.#recheckFirstWave(index) : null
      if (pilotHalt !== null) return pilotHalt

      const knowsMarks = index === 0 || (await this.#readMarks())
      const rules = this.#rulesOf(wave, waitsForWindows)
      // The earlier waves may have taken hours.
      const isStale = waitsForWindows || (rules.hasChanges && index > 0)
      const title = `wave ${index + 1} of ${this.#waves.length} (${wave.name})`
      const halt = await this.#runWave(title, wave, isStale ? wave.sites : [], rules)

      if (rules.isLast) await this.#recordAcceptance(halt === null)
      if (halt !== null) return halt
      if (!knowsMarks && !rules.isLast) this.#warnAboutOfflineSites(wave)
    }
    return { kind: 'passed' }
  }

  #warnAboutOfflineSites(wave: Wave): void {
    const offline = this.#statesIn([wave]).filter(({ phase }) => phase === 'offline')
    if (offline.length === 0) return
    const names = offline.map(({ name }) => name).join(', ')
    this.#options.progress.warn(
      `cannot tell whether an earlier run has cut off ${names}, because no site of the first wave can read its release record`,
    )
  }

  /** The first wave has run the release for longest, and is the first that a revert reaches. */
  async #recheckFirstWave(nextIndex: number): Promise<RunOutcome | null> {
    const [firstWave] = this.#waves
    if (firstWave === undefined || this.#pendingIn(this.#waves.slice(nextIndex)).length === 0) return null

    for (const site of firstWave.sites.filter((pilot) => hasSoaked(this.stateOf(pilot)))) {
      this.#setState(site, { ...this.stateOf(site), phase: 'current', problem: null, soak: NEW_SOAK })
    }
    const rules = { ...this.#rulesOf(firstWave, false), soakMs: 0 }
    return await this.#runWave(`recheck of wave 1 (${firstWave.name})`, firstWave, [], rules)
  }

  /** Returns null if the wave has passed. */
  async #runWave(
    title: string,
    wave: Wave,
    staleSites: readonly SiteAccess[],
    rules: WaveRules,
  ): Promise<RunOutcome | null> {
    const names = wave.sites.map(({ name }) => name)
    this.#options.progress.begin(title, names, rules.soakMs)

    await this.#prepare(staleSites, rules)
    while (this.#verdict(wave, rules).kind === 'running') await this.#followSites(wave, rules)
    let verdict = this.#verdict(wave, rules)
    if (verdict.kind === 'passed' && rules.hasChanges) {
      await Promise.all(wave.sites.map((site) => this.#verify(site)))
      verdict = this.#verdict(wave, rules)
    }

    const confirmed = this.#statesIn([wave]).filter((site) => losesMark(site, rules))
    await this.#removeMarks(confirmed.map(siteKey))
    this.#options.progress.end()
    if (this.#statesIn([wave]).some(waitsForWindow)) this.#scheduledWave ??= this.#waves.indexOf(wave)

    if (verdict.kind === 'running') return await this.#runWave(title, wave, [], rules)
    if (verdict.kind === 'passed') return null
    return verdict.kind === 'scheduled' ? { kind: 'scheduled' } : { ...verdict, wave: wave.name }
  }

  /** Lets each site advance at its own pace until the wave has a verdict. Sites that have passed stay under observation. */
  async #followSites(wave: Wave, rules: WaveRules): Promise<void> {
    const decided = new AbortController()
    setMaxListeners(0, decided.signal)
    const pollIntervalMs = computePollInterval(wave, rules)

    const pause = (): Promise<void> =>
      this.#options.clock.sleep(pollIntervalMs, decided.signal).catch(() => undefined)

    const checkVerdict = (): void => {
      if (this.#verdict(wave, rules).kind !== 'running') decided.abort()
    }

    const follow = async (site: SiteAccess): Promise<void> => {
      while (!decided.signal.aborted && this.stateOf(site).phase !== 'failed') {
        const before = this.stateOf(site)
        await this.#advance(site, wave, rules)
        const after = this.stateOf(site)
        if (after.phase !== before.phase || after.pending !== before.pending) checkVerdict()
        const canContinue = ['differs', 'current', 'applying'].includes(after.phase)
        if (!canContinue) await pause()
      }
    }

    const watchTime = async (): Promise<void> => {
      while (!decided.signal.aborted) {
        await pause()
        checkVerdict()
      }
    }

    await Promise.all([watchTime(), ...wave.sites.map(follow)]).finally(() => decided.abort())
  }

  async #advance(site: SiteAccess, wave: Wave, rules: WaveRules): Promise<void> {
    const isOffline = this.stateOf(site).phase === 'offline'
    // Nobody has confirmed a run whose preview showed no change, so it leaves a returning site alone.
    if (isOffline && rules.hasChanges) await this.#prepare([site], rules)
    if (isOffline) return

    await this.#limitReads(() => this.#checkHealth(site, rules))
    const { phase, pending } = this.stateOf(site)
    const [part] = pending
    if (phase !== 'applying' || part === undefined) return

    const approve = (change: SiteChange): Promise<boolean> => this.#approve(site, change, wave, rules)
    const result = await this.#limitChanges(() => site.change(part, approve))
    this.#setState(site, afterChange(this.stateOf(site), result, this.#options.clock.monotonic(), rules))
  }

  async #previewSite(site: SiteAccess): Promise<void> {
    const scanResult = await this.#limitReads(() => site.scan())
    const previewed =
      scanResult.kind === 'compared' ? scanResult.changes.flatMap(({ sensitive }) => sensitive) : []
    this.#setState(site, { ...afterScan(this.stateOf(site), scanResult), previewedChanges: previewed })
  }

  /** Compares sites again, and marks those that are about to be changed. */
  async #prepare(sites: readonly SiteAccess[], { isFirst, isLast }: WaveRules): Promise<void> {
    await Promise.all(sites.map((site) => this.#scan(site)))
    const changing = sites.filter((site) => !isFirst && needsMark(this.stateOf(site)))
    if (changing.length === 0) return
    const isStored = await this.#addMarks(changing.map(siteKey))
    if (!isStored && !isLast) {
      this.#options.progress.warn(
        'a later run will not halt for sites that this wave cuts off, because no site of the first wave can write its release record',
      )
    }
  }

  async #scan(site: SiteAccess): Promise<void> {
    const state = this.stateOf(site)
    // A site that has failed after its change keeps that result.
    if (state.phase === 'failed' && state.baseline !== null) return
    const scanResult = await this.#limitReads(() => site.scan())
    this.#setState(site, withFailedImageJudged(afterScan(state, scanResult), this.#release))
  }

  /** Checks that a site which has finished its soak still matches the folder. An unreachable site gets a second try. */
  async #verify(site: SiteAccess): Promise<void> {
    const state = this.stateOf(site)
    if (!hasSoaked(state)) return
    let scanResult = await this.#limitReads(() => site.scan())
    if (scanResult.kind === 'unreachable') scanResult = await this.#limitReads(() => site.scan())
    this.#setState(site, afterFinalScan(state, scanResult))
  }

  async #checkHealth(site: SiteAccess, rules: WaveRules): Promise<void> {
    let state = this.stateOf(site)
    const health = await site.checkHealth()
    const now = this.#options.clock.monotonic()
    if (health.kind === 'seen' && state.baseline === null) {
      const observedSite = {
        ...state,
        faults: health.faults,
        record: (await site.readRecord()) ?? EMPTY_RELEASE_RECORD,
      }
      state = { ...state, baseline: buildBaseline(observedSite, rules.releaseParts) }
    }
    this.#setState(site, afterHealthCheck(state, health, now, rules))
  }

  /** Checks a change just before it is sent, and records which faults the site had before it. */
  async #approve(site: SiteAccess, change: SiteChange, wave: Wave, rules: WaveRules): Promise<boolean> {
    const state = this.stateOf(site)
    const earlierSites = this.#statesIn(this.#waves.slice(0, this.#waves.indexOf(wave)))
    const stateWithoutChange = refuseChange(
      state,
      change,
      { earlier: earlierSites, neighbours: this.#statesIn([wave]) },
      rules,
    )
    if (stateWithoutChange !== null) {
      this.#setState(site, stateWithoutChange)
      return false
    }

    const recordUpdate = state.baseline && recordBeforeChange(state.baseline, change.part)
    if (recordUpdate !== null) {
      // The write may fail, because a missing entry only makes a later run stricter.
      await site.writeRecord(recordUpdate.entries)
      this.#setState(site, { ...state, baseline: recordUpdate.baseline })
    }
    return true
  }

  /** Tells the sites that the release has gone through all waves, so that later faults are not blamed on it. */
  async #recordAcceptance(hasLastWavePassed: boolean): Promise<void> {
    if (!this.#options.isComplete || this.#scheduledWave !== null) return
    await this.#removeMarks([...this.#unconfirmedMarks])

    const writes = this.#waves.flatMap((wave, index) => {
      const laterSites = this.#statesIn(this.#waves.slice(index + 1))
      const hasWavePassed = laterSites.length > 0 || hasLastWavePassed
      return wave.sites
        .filter((site) => hasWavePassed || hasSoaked(this.stateOf(site)))
        .map((site) => ({ site, entries: acceptanceRecord(this.stateOf(site), laterSites, this.#release) }))
    })
    await Promise.all(writes.map(({ site, entries }) => this.#limitReads(() => site.writeRecord(entries))))
  }

  /** Loads the pilots' marks into `#unconfirmedMarks`. Returns whether any pilot has answered. */
  async #readMarks(): Promise<boolean> {
    const answers = await this.#queryPilots((pilot) => pilot.readRecord())
    const records = answers.filter((record) => record !== null)
    for (const record of records) {
      for (const key of record.keys()) if (!isPart(key)) this.#unconfirmedMarks.add(key)
    }
    return records.length > 0
  }

  /** Returns whether any pilot has stored the marks. */
  async #addMarks(keys: readonly RecordKey[]): Promise<boolean> {
    for (const key of keys) this.#unconfirmedMarks.add(key)
    const entries: RecordUpdate = new Map(keys.map((key) => [key, { unconfirmed: true }]))
    const stored = await this.#queryPilots((pilot) => pilot.writeRecord(entries))
    return stored.includes(true)
  }

  async #removeMarks(keys: readonly RecordKey[]): Promise<void> {
    const entries = new Map<RecordKey, null>()
    for (const key of keys) if (this.#unconfirmedMarks.delete(key)) entries.set(key, null)
    if (entries.size > 0) await this.#queryPilots((pilot) => pilot.writeRecord(entries))
  }

  #queryPilots<T>(query: (pilot: SiteAccess) => Promise<T>): Promise<T[]> {
    const pilots = this.#waves[0]?.sites.filter((site) => this.stateOf(site).baseline !== null) ?? []
    return Promise.all(pilots.map((pilot) => this.#limitReads(() => query(pilot))))
  }

  #rulesOf(wave: Wave, waitsForWindows: boolean): WaveRules {
    const laterWaves = this.#waves.slice(this.#waves.indexOf(wave) + 1)
    return {
      soakMs: wave.soakMs,
      allowance: wave.allowance,
      timeoutMs: this.#options.timeoutMs,
      releaseParts: this.#release,
      hasChanges: this.#release.length > 0,
      waitsForWindow: waitsForWindows,
      isFirst: wave === this.#waves[0],
      isLast: laterWaves.length === 0,
      followsSubstitute: this.#hasSubstitute && wave === this.#waves[1],
      laterParts: this.#pendingIn(laterWaves),
      holdsImage: this.#scheduledWave !== null,
      unconfirmedSites: [...this.#unconfirmedMarks],
      startedAt: this.#options.clock.monotonic(),
    }
  }

  #verdict(wave: Wave, rules: WaveRules): WaveVerdict {
    return waveVerdict(this.#statesIn([wave]), this.#options.clock.monotonic(), rules)
  }

  #statesIn(waves: readonly Wave[]): SiteState[] {
    return waves.flatMap(({ sites }) => sites.map((site) => this.stateOf(site)))
  }

  #pendingIn(waves: readonly Wave[]): Part[] {
    return [...new Set(this.#statesIn(waves).flatMap(missingParts))]
  }

  #setState(site: SiteAccess, state: SiteState): void {
    this.#states.set(site, state)
    this.#options.progress.update(state)
  }
}

/** A short soak needs several observations, and a large wave must not exhaust the rendezvous. */
function computePollInterval({ sites }: Wave, { soakMs }: WaveRules): number {
  const soakIntervalMs = soakMs === 0 ? POLL_INTERVAL_MS : Math.min(POLL_INTERVAL_MS, soakMs / 4)
  return Math.max(soakIntervalMs, sites.length * POLL_INTERVAL_PER_SITE_MS)
}
