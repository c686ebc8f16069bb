/** A model of one site: what it runs, what is broken there, and what it reports. */
import type { SiteAccess } from '../../src/features/fleet/cli/waves.ts'
import type { RecordEntry, RecordKey } from '../../src/features/fleet/core/baseline.ts'
import { appHealth, type Fault, type Health } from '../../src/features/fleet/core/health.ts'
import type { Part } from '../../src/features/fleet/core/parts.ts'
import type { HealthCheck, SiteChange, Unreachable } from '../../src/features/fleet/core/site-state.ts'
import type { VirtualClock } from './clock.ts'

export const MINUTE = 60_000
export const PARTS = ['settings', 'image', 'app.till', 'app.sign'] as const satisfies Part[]
const APPS = ['till', 'sign', 'kiosk'] as const
export type App = (typeof APPS)[number]

export interface Version {
  readonly number: number
  /** What a bad version does: it crashes an app, cuts the uplink, or does not boot. */
  readonly harm: App | 'uplink' | 'boot' | null
  /** The only hardware model that the version harms, or null for all models. */
  readonly model: number | null
}
export type Folder = ReadonlyMap<Part, Version>

/** A problem of the site's own. The kiosk app is not in the folder. A site that `refuses` rejects every change. */
export type LocalFault = 'kiosk' | 'till' | 'machine' | 'paused' | 'refuses'

/** A crashing container first looks ready for this long. */
const CRASH_MS = 20_000
const REBOOT_MS = 90_000
const WINDOW_EVERY_MS = 20 * MINUTE

export interface SiteTraits {
  readonly name: string
  readonly wave: number
  readonly model: number
  /** False for a site that cannot store a release record. */
  readonly keepsRecord: boolean
  readonly hasWindow: boolean
}

export class Site {
  readonly traits: SiteTraits
  readonly runs: Map<Part, Version>
  readonly #clock: VirtualClock
  readonly #record = new Map<RecordKey, RecordEntry>()
  readonly #arrivedAt = new Map<Part, number>()
  #rollout: { readonly number: number; readonly version: Version; readonly startsAt: number } | null = null
  #rollouts = 0
  localFault: LocalFault | null = null
  refusesKey = false
  /** What happens when a run next looks at the site's health, which it does just before a change. */
  surprise: 'unknown readiness' | 'closes' | null = null
  outage: { readonly from: number; readonly until: number } | null = null

  constructor(traits: SiteTraits, folder: Folder, clock: VirtualClock) {
    this.traits = traits
    this.runs = new Map(folder)
    this.#clock = clock
  }

  get #now(): number {
    return this.#clock.monotonic()
  }

  suffersFrom({ harm, model }: Version): boolean {
    return harm !== null && (model ?? this.traits.model) === this.traits.model
  }

  /** Returns the version of a part that the site runs or is rolling out. */
  versionOf(part: Part): Version | undefined {
    this.#finishRollout()
    return (part === 'image' ? this.#rollout?.version : undefined) ?? this.runs.get(part)
  }

  /** Returns since when a bad version has been doing this harm, or null. */
  harmedSince(harm: Version['harm']): number | null {
    this.#finishRollout()
    if (harm === 'boot') return this.#isHalted() ? (this.#rollout?.startsAt ?? 0) : null
    for (const [part, version] of this.runs)
      if (version.harm === harm && this.suffersFrom(version)) return this.#arrivedAt.get(part) ?? 0
    return null
  }

  offlineSince(): number | null {
    const { outage } = this
    if (outage !== null && outage.from <= this.#now && this.#now < outage.until) return outage.from
    const startsAt = this.#rollout?.startsAt ?? Number.POSITIVE_INFINITY
    const isRebooting =
      this.localFault !== 'machine' && startsAt <= this.#now && this.#now < startsAt + REBOOT_MS
    return isRebooting ? startsAt : this.harmedSince('uplink')
  }

  /** Someone visits the site, and replaces the version that has cut its uplink. */
  repairUplink(folder: Folder): void {
    if (this.harmedSince('uplink') === null) return
    for (const [part, version] of folder)
      if (this.runs.get(part)?.harm === 'uplink') this.#install(part, version)
  }

  #install(part: Part, version: Version, at = this.#now): void {
    this.runs.set(part, version)
    this.#arrivedAt.set(part, at)
  }

  #hasRebooted(): boolean {
    return (
      this.#rollout !== null &&
      this.localFault !== 'machine' &&
      this.#now >= this.#rollout.startsAt + REBOOT_MS
    )
  }

  #isHalted(): boolean {
    const version = this.#rollout?.version
    return this.#hasRebooted() && version?.harm === 'boot' && this.suffersFrom(version)
  }

  #finishRollout(): void {
    if (this.#rollout === null || !this.#hasRebooted() || this.#isHalted()) return
    this.#install('image', this.#rollout.version, this.#rollout.startsAt + REBOOT_MS)
    this.#rollout = null
  }

  #receive(part: Part, version: Version): void {
    if (part !== 'image') {
      this.#install(part, version)
      return
    }
    const waitMs = this.traits.hasWindow ? WINDOW_EVERY_MS - (this.#now % WINDOW_EVERY_MS) : 10_000
    this.#rollouts += 1
    this.#rollout = { number: this.#rollouts, version, startsAt: this.#now + waitMs }
  }

  close(): void {
    this.outage = { from: this.#now, until: Number.POSITIVE_INFINITY }
  }

  #look(): HealthCheck {
    const { surprise } = this
    this.surprise = null
    if (surprise === 'closes') this.close()
    return this.#absence() ?? { kind: 'seen', ...this.#health(surprise !== 'unknown readiness') }
  }

  #health(knowsReadiness: boolean): Health {
    const steadyMs = this.#now - Math.max(Number.NEGATIVE_INFINITY, ...this.#arrivedAt.values())
    const readiness = APPS.map((name) => {
      const crashingMs = this.#now - (this.harmedSince(name) ?? this.#now)
      const isDown = this.localFault === name || crashingMs >= CRASH_MS
      const blockers = isDown ? [{ reason: 'it crashes' }] : []
      return {
        name,
        sha256: name,
        state: 'applied' as const,
        reason: null,
        blockers,
        restarts: 0,
        isUnknown: false,
        steadyMs,
      }
    })
    const { apps, faults } = appHealth(readiness, knowsReadiness ? readiness : [], [])
    return { apps, faults: [...this.#clusterFaults(), ...faults], rollout: this.#openRollout() }
  }

  #clusterFaults(): Fault[] {
    const number = this.#rollout?.number
    if (this.#isHalted()) return [{ id: `image.${number}`, kind: 'broken', why: 'halted', part: 'image' }]
    if (this.localFault === 'paused' && this.#rollout === null)
      return [{ id: 'image.0', kind: 'broken', why: 'paused', part: 'image' }]
    if (this.localFault !== 'machine') return []
    const down: Fault = { id: 'machine.c', kind: 'latent', why: 'down', part: null }
    return number === undefined ? [down] : [down, { ...down, kind: 'unknown', part: 'image' }]
  }

  #openRollout(): Health['rollout'] {
    if (this.#rollout === null || this.#isHalted() || this.localFault === 'machine') return null
    const state = this.traits.hasWindow ? 'scheduled' : 'running'
    return { part: 'image', state, why: state }
  }

  #absence(): Unreachable | null {
    const since = this.offlineSince()
    return since === null ? null : { kind: 'unreachable', why: 'offline', lastSeenMs: this.#now - since }
  }

  #changeOf(part: Part, folder: Folder): SiteChange | null {
    if (this.versionOf(part) === folder.get(part)) return null
    const refusal = this.localFault === 'refuses' ? { reason: 'refused', hint: null } : null
    return { part, sensitive: [], refusal }
  }

  /** @param onDelivery is called just before the site gets a version */
  access(folder: Folder, onDelivery: (part: Part, version: Version) => void): SiteAccess {
    const record = () => new Map(this.#record)
    return {
      name: this.traits.name,
      digests: new Map([...folder].map(([part, { number }]) => [part, String(number)])),
      scan: async () => {
        if (this.refusesKey)
          return { kind: 'failed', problem: { reason: 'unknown key', hint: null, cause: 'no-access' } }
        const changes = PARTS.flatMap((part) => this.#changeOf(part, folder) ?? [])
        const hasFailed = this.#isHalted() && this.versionOf('image') === folder.get('image')
        const failedImage = hasFailed ? { problem: { reason: 'halted', hint: null }, record: record() } : null
        return this.#absence() ?? { kind: 'compared', changes, failedImage }
      },
      checkHealth: async () => this.#look(),
      readRecord: async () => (this.traits.keepsRecord ? record() : null),
      writeRecord: async (entries) => {
        if (!this.traits.keepsRecord || this.#absence() !== null) return false
        for (const [part, entry] of entries)
          if (entry === null) this.#record.delete(part)
          else this.#record.set(part, entry)
        return true
      },
      change: async (part, approve) => {
        await this.#clock.sleep(1_000)
        const change = this.#changeOf(part, folder)
        const version = folder.get(part)
        if (this.#absence() !== null) return { kind: 'later', why: 'offline' }
        if (change === null || version === undefined) return { kind: 'unchanged' }
        if (!(await approve(change))) return { kind: 'declined' }
        onDelivery(part, version)
        if (part === 'image' && this.localFault === 'paused') this.localFault = null
        this.#receive(part, version)
        return { kind: 'sent' }
      },
    }
  }
}
