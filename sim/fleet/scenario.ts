/** One seed of the fleet simulation: 200 sites get good and bad releases from the production wave runner. */
import { type RunOutcome, WaveRunner } from '../../src/features/fleet/cli/waves.ts'
import type { Part } from '../../src/features/fleet/core/parts.ts'
import { type Random, randomFrom } from '../engine/random.ts'
import { VirtualClock } from './clock.ts'
import { checkNames } from './names.ts'
import { checkRollbacks } from './rollbacks.ts'
import { type Folder, type LocalFault, MINUTE, PARTS, Site, type Version } from './site.ts'
import { VIOLATIONS } from './violations.ts'

const WAVE_SIZES = [4, 16, 40, 140]
const RELEASES = 4
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR
const ignore = (): void => undefined
const PROGRESS = { begin: ignore, update: ignore, warn: ignore, end: ignore }

const HARMS: Readonly<Record<(typeof PARTS)[number], readonly Version['harm'][]>> = {
  settings: ['till', 'kiosk', 'uplink'],
  image: ['boot', 'boot', 'kiosk', 'uplink'],
  'app.till': ['till', 'till', 'uplink'],
  'app.sign': ['sign'],
}

export class Scenario {
  readonly trace: string[] = []
  readonly events = new Set<string>()
  readonly #seed: number
  readonly #random: Random
  readonly #surprises: Random
  readonly #clock = new VirtualClock()
  readonly #folder = new Map<Part, Version>()
  readonly #sites: Site[]
  /** The number of sites that may fail in each wave. */
  readonly #allowed: readonly number[]
  /** The sites at which the present bad release has broken something that worked before. */
  readonly #victims = new Set<Site>()
  #versions = 0
  #runStartedAt = 0
  #violation: string | null = null

  constructor(seed: number) {
    const random = randomFrom(seed, 'fleet')
    this.#seed = seed
    this.#random = random
    this.#surprises = randomFrom(seed, 'fleet surprises')
    for (const part of PARTS) this.#edit(part)
    this.#allowed = WAVE_SIZES.map((size) => (size > 4 && random.perMille(500) ? Math.floor(size / 10) : 0))
    const hasWindow = random.perMille(300)
    const waveOfSite = WAVE_SIZES.flatMap((size, wave) => Array<number>(size).fill(wave))
    this.#sites = waveOfSite.map((wave, index) => {
      const keepsRecord = random.perMille(900)
      const traits = { name: `shop-${index}`, wave, model: random.below(3), keepsRecord, hasWindow }
      return new Site(traits, this.#folder, this.#clock)
    })
  }

  /** Returns the first violation of a rule, or null. */
  async run(): Promise<string | null> {
    this.#violation = checkNames(this.#seed) ?? checkRollbacks(this.#seed)
    for (let count = 0; count < RELEASES && this.#violation === null; count++) {
      this.#letTimePass()
      if (this.#surprises.perMille(250)) await this.#shipWhileShopsClose()
      else if (this.#random.perMille(600)) await this.#shipBadRelease()
      await this.#shipGoodRelease()
    }
    if (this.#violation === null && this.#surprises.perMille(500)) await this.#shipWithNewKey()
    return this.#violation
  }

  #edit(part: Part, harm: Version['harm'] = null, model: number | null = null): void {
    this.#versions += 1
    this.#folder.set(part, { number: this.#versions, harm, model })
    this.#note(`${part} ${this.#versions} harms ${harm ?? 'nothing'} on model ${model ?? 'any'}`)
  }

  #note(text: string): void {
    this.trace.push(`${Math.round(this.#clock.monotonic() / 1_000)} s: ${text}`)
  }

  /** Between two releases, sites break, close and reopen. The first pilot stays healthy, so that it can test releases. */
  #letTimePass(): void {
    const random = this.#random
    const closedAt = this.#clock.monotonic()
    this.#clock.skip(3 * DAY)
    for (const site of this.#sites.slice(1)) {
      const { wave, keepsRecord } = site.traits
      // Only a site that has recorded the last release as passed can tell that a later fault is not its consequence.
      const canBreak =
        keepsRecord && site.outage === null && this.#isCurrent(site) && site.localFault === null
      const mayRefuse = this.#waveOf(wave).filter(refuses).length < (this.#allowed[wave] ?? 0)
      const faults: LocalFault[] = ['kiosk', 'till', 'machine', 'paused', mayRefuse ? 'refuses' : 'kiosk']
      if (canBreak && random.perMille(wave === 0 ? 250 : 40)) site.localFault = random.pick(faults)
      const isClosed = random.perMille(wave === 0 ? 100 : 40)
      site.outage = isClosed ? { from: closedAt, until: Number.POSITIVE_INFINITY } : null
      if (site.localFault !== null) this.events.add(`old fault: ${site.localFault}`)
    }
  }

  /** The operator repeats the run, changes something else, or tries another bad version, and finally repairs the release. */
  async #shipBadRelease(): Promise<void> {
    const random = this.#random
    const part = random.pick(PARTS)
    const harm = random.pick(HARMS[part])
    const model = random.perMille(400) ? null : random.below(3)
    this.#victims.clear()
    if (this.#surprises.perMille(400)) {
      for (const site of this.#healthyIn(0)) site.surprise = 'unknown readiness'
      this.events.add('readiness is unknown before a bad release')
    }
    this.#edit(part, harm, model)
    for (let runs = random.between(2, 4); runs > 0; runs--) {
      this.#reopenSomeSites()
      const outcome = await this.#apply(random.perMille(300) ? random.below(6 * MINUTE) : DAY)
      this.events.add(`bad release: ${outcome?.kind ?? 'interrupted'}`)
      if (outcome?.kind === 'passed') break
      this.#clock.skip(random.below(HOUR))
      const next = random.pick(['repeat', 'other part', 'other version'])
      if (next === 'other part') this.#edit(random.pick(PARTS.filter((each) => each !== part)))
      if (next === 'other version') this.#edit(part, harm, model)
    }
    this.#edit(part)
    // A rollout of the bad image may still wait for its window.
    this.#clock.skip(HOUR)
    for (const site of this.#sites) site.repairUplink(this.#folder)
  }

  /** A run with --only leaves out the last wave. One shop closes just before its change, and another after its soak. */
  async #shipWhileShopsClose(): Promise<void> {
    const [early, late] = this.#surprises.shuffled(this.#healthyIn(1))
    if (early === undefined || late === undefined) return
    this.#edit('app.sign')
    early.surprise = 'closes'
    await this.#apply(DAY, false, WAVE_SIZES.length - 1)
    late.close()
    this.events.add('marked sites close')
  }

  /** A key rotation has missed a few sites, or most of them. */
  async #shipWithNewKey(): Promise<void> {
    this.#letTimePass()
    const share = this.#surprises.pick([20, 700])
    for (const site of this.#sites.slice(1))
      site.refusesKey = site.offlineSince() === null && this.#surprises.perMille(share)
    this.events.add('sites refuse the key')
    await this.#shipGoodRelease()
  }

  async #shipGoodRelease(): Promise<void> {
    const random = this.#random
    for (const part of random.shuffled(PARTS).slice(0, random.between(1, 2))) this.#edit(part)
    if (random.perMille(400)) await this.#apply(random.below(10 * MINUTE))
    // A site that is rebooting for an interrupted run would be skipped.
    this.#clock.skip(30 * MINUTE)
    const online = this.#sites.filter((site) => site.offlineSince() === null)
    const reachable = online.filter((site) => !refuses(site) && !site.refusesKey)
    this.#reopenSomeSites()
    let outcome = await this.#apply(DAY, random.perMille(500))
    if (outcome?.kind === 'scheduled') {
      this.events.add('apps overtake an image')
      // A site that still runs a bad image can test the apps only after its reboot, so the later waves wait.
      const awaitsRepair = online.some((site) => site.runs.get('image')?.harm != null)
      if (!awaitsRepair) this.#requireDelivered(reachable, ['settings', 'app.till', 'app.sign'], outcome)
      this.#clock.skip(30 * MINUTE)
      outcome = await this.#apply(DAY)
    }
    this.events.add(`good release: ${outcome?.kind}`)
    this.#requireDelivered(reachable, PARTS, outcome)
    // The scheduled job catches up the sites that have reopened meanwhile.
    this.#clock.skip(HOUR)
    await this.#apply(DAY)
    for (const site of this.#sites) if (site.offlineSince() === null) site.outage = null
  }

  /** Lets closed sites of the later waves come online during the next run. */
  #reopenSomeSites(): void {
    for (const site of this.#sites.filter(({ traits }) => traits.wave > 0)) {
      if (site.outage === null || site.offlineSince() === null || !this.#random.perMille(150)) continue
      site.outage = { ...site.outage, until: this.#clock.monotonic() + this.#random.below(5 * MINUTE) }
      this.events.add('a site returns during a run')
    }
  }

  /** Returns null if the run is interrupted after `limitMs`. */
  async #apply(
    limitMs: number,
    exitsIfScheduled = false,
    waveCount = WAVE_SIZES.length,
  ): Promise<RunOutcome | null> {
    const folder: Folder = new Map(this.#folder)
    const waves = this.#allowed.slice(0, waveCount).map((amount, index) => ({
      name: String(index),
      soakMs: MINUTE,
      allowance: { unit: 'sites', amount } as const,
      sites: this.#waveOf(index).map((site) =>
        site.access(folder, (part, version) => this.#checkDelivery(site, part, version)),
      ),
    }))
    const isComplete = waveCount === WAVE_SIZES.length
    const options = { timeoutMs: 3 * MINUTE, isComplete, clock: this.#clock, progress: PROGRESS }
    const runner = new WaveRunner(waves, { ...options, exitsIfScheduled })
    this.#runStartedAt = this.#clock.monotonic()
    await runner.preview()
    const outcome = await this.#clock.run(runner.run(), limitMs)
    const { denied } = runner
    const misreported = this.#sites.find((site) => site.refusesKey !== denied.includes(site.traits.name))
    if (misreported !== undefined) this.#violate(VIOLATIONS.misreported, misreported.traits.name)
    const states = waves.flatMap(({ sites }) => sites.map((site) => runner.stateOf(site)))
    const failures = states.filter(({ phase }) => phase === 'failed').slice(0, 5)
    const reasons = failures.map(({ name, problem }) => `${name}: ${problem?.reason}`)
    this.#note(`run: ${JSON.stringify(outcome ?? 'interrupted')} ${reasons.join('; ')}`)
    return outcome
  }

  #checkDelivery(site: Site, part: Part, version: Version): void {
    if (version.harm === null) return
    const { name, wave, keepsRecord } = site.traits
    const wasIntact = site.localFault !== version.harm && site.harmedSince(version.harm) === null
    const cannotReboot = part === 'image' && site.localFault === 'machine'
    if (site.suffersFrom(version) && wasIntact && !cannotReboot) this.#victims.add(site)
    // Without a record, a site cannot tell that the previous bad version has caused its fault.
    else if (!keepsRecord) this.#victims.delete(site)

    const harmsFirstPilot = wave > 0 && version.model === null
    const warning = this.#allowed
      .slice(0, wave)
      .findIndex((allowed, earlier) => this.#visibleVictims(earlier, part, version) > allowed)
    if (harmsFirstPilot || warning >= 0)
      this.#violate(VIOLATIONS.spreads, `${name} gets ${part} ${version.number}`)
  }

  /** Counts a wave's victims that this run must notice. Only a pilot's record tells which sites an earlier run has cut off. */
  #visibleVictims(wave: number, part: Part, version: Version): number {
    const hasRecord = this.#waveOf(0).some(({ traits, outage }) => traits.keepsRecord && outage === null)
    const isVisible = (site: Site): boolean => {
      const since = site.offlineSince()
      if (since === null || wave === 0 || hasRecord) return true
      return version.harm === 'uplink' && since > this.#runStartedAt + 2 * MINUTE
    }
    const victims = this.#waveOf(wave).filter((site) => this.#victims.has(site) && isVisible(site))
    return victims.filter((site) => site.versionOf(part)?.harm === version.harm).length
  }

  #requireDelivered(sites: readonly Site[], parts: readonly Part[], outcome: RunOutcome | null): void {
    const lacking = sites.find((site) =>
      parts.some((part) => site.versionOf(part) !== this.#folder.get(part)),
    )
    if (lacking !== undefined)
      this.#violate(VIOLATIONS.stuck, `${lacking.traits.name} after ${outcome?.kind}`)
  }

  #violate(rule: string, details: string): void {
    this.#violation ??= `${rule}: ${details}`
  }

  #isCurrent(site: Site): boolean {
    return PARTS.every((part) => site.runs.get(part) === this.#folder.get(part))
  }

  #healthyIn(wave: number): Site[] {
    return this.#waveOf(wave).filter(
      (site) => site.localFault === null && site.outage === null && this.#isCurrent(site),
    )
  }

  #waveOf(wave: number): Site[] {
    return this.#sites.filter(({ traits }) => traits.wave === wave)
  }
}

const refuses = ({ localFault }: Site): boolean => localFault === 'refuses'
