/** Reads the volume, its backups and the status after each step, and gives them to the oracle. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { readTextOrNull } from '../../../src/host/base/files/read.ts'
import { getText } from '../../machines/api.ts'
import { type LabHost, pathOn } from '../../machines/host.ts'
import { DISK_PATH } from '../../machines/lab-machine.ts'
import { WaitTimeoutError } from '../../machines/until.ts'
import type { LabView } from '../../machines/view.ts'
import { APP, CLAIM, parseRows, ROWS_FILE } from './app.ts'
import { falseStatus, missingHistory, missingRows, type Row, retained, timeText } from './oracle.ts'
import type { Session } from './session.ts'

/** How long the status may lag behind the backups. Servers read the volumes' records in intervals. */
const STATUS_LAG_MS = 90_000
/** How long a claim may take to get a current standby copy. */
const PROTECTION_MS = 180_000

// These schemas have only the documented fields that the previous release prints too.
const Apps = z.object({ apps: z.array(z.object({ name: z.string() })) })
const Backups = z.object({
  backups: z.array(z.object({ at: z.number(), place: z.string() })),
  silent: z.array(z.object({ name: z.string(), why: z.string() })),
})
const Listed = z.object({
  claim: z.string(),
  machine: z.string(),
  path: z.string(),
  order: z.unknown().nullable(),
  failover: z.object({ standby: z.string().nullable(), risk: z.string().nullable() }).optional(),
})
const Volumes = z.object({ volumes: z.array(Listed) })
const SetAside = z.object({
  copies: z.array(z.object({ machine: z.string(), path: z.string(), claim: z.string().default('') })),
})
const Saved = z.object({ oldest: z.array(z.object({ claim: z.string(), at: z.number() })) })
const Health = z.object({ remarks: z.object({ saved: Saved.optional() }).optional() })

/** A backup or a set-aside directory. */
export interface Copy {
  /** The flags that select the copy in `volume restore` and `volume get`. */
  readonly flags: readonly string[]
  /** The rows that the copy must contain. */
  readonly rows: readonly Row[]
}

export interface VolumeState {
  readonly isBusy: boolean
  /** The directory where Kubernetes says the volume is, as a path on the test host. Null if it does not exist. */
  readonly directory: string | null
}

export class Audit {
  /** The rows that each backup of a `volume save` must contain, by the backup's time. */
  readonly savedRows = new Map<number, readonly Row[]>()
  /** The times of the backups that the last audit has found. */
  backups: readonly number[] = []
  /** The names of the machines that had the newest backup then. */
  backupPlaces: readonly string[] = []
  readonly #session: Session
  #downloads = 0

  constructor(session: Session) {
    this.#session = session
  }

  async isInstalled(): Promise<boolean> {
    return (await this.#ask(Apps, 'app', 'list')).apps.some(({ name }) => name === APP)
  }

  /** Returns null if the claim has no volume. */
  async volume(): Promise<VolumeState | null> {
    const listed = (await this.#ask(Volumes, 'volume', 'list')).volumes.find(({ claim }) => claim === CLAIM)
    if (listed === undefined) return null
    const directory = this.#directoryOn(await this.#session.site.view(), listed.machine, listed.path)
    return { isBusy: listed.order !== null, directory }
  }

  /** Waits until the claim would fail over, and returns its standby. Returns null if that does not happen. */
  protectingStandby(): Promise<string | null> {
    const findStandby = async (): Promise<string | null> => {
      const { failover } =
        (await this.#ask(Volumes, 'volume', 'list')).volumes.find(({ claim }) => claim === CLAIM) ?? {}
      return failover?.risk === null ? failover.standby : null
    }
    return this.#session
      .until('the claim is protected', findStandby, PROTECTION_MS)
      .catch((error: unknown) => {
        if (error instanceof WaitTimeoutError) return null
        throw error
      })
  }

  /** Checks that the rows which a failover has lacked are in a set-aside directory. All machines must be running. */
  async checkSetAside(): Promise<void> {
    const session = this.#session
    let violations: string[] = []
    const hasAll = async (): Promise<boolean> => {
      const { setAside } = session.ledger
      const found = setAside.length === 0 ? [] : (await this.setAside(CLAIM)).flatMap(({ rows }) => rows)
      violations = missingRows('the data that was set aside', setAside, found)
      return violations.length === 0
    }
    await session
      .until('the rows that the failover lacked are set aside', hasAll, STATUS_LAG_MS)
      .catch((error: unknown) => {
        if (!(error instanceof WaitTimeoutError) || violations.length === 0) throw error
      })
    session.check(violations)
  }

  /** Checks the directory itself, because an app that has not restarted may be writing to another copy. */
  checkDirectory(directory: string): void {
    const session = this.#session
    // Reads the app's logs first, so that the file is newer than every acknowledged row.
    session.check()
    session.record({ kind: 'read', where: 'the volume’s directory', rows: rowsIn(directory) })
    session.record({ kind: 'settled' })
    session.check()
  }

  /** All machines must be running. */
  async checkBackups(): Promise<void> {
    const session = this.#session
    const savedAt = await this.#savedAt()
    const before = this.backups
    await this.#listBackups()
    const violations = missingHistory(before, this.backups)

    if (falseStatus(savedAt, this.backups).length > 0) violations.push(...(await this.#lastingFalseStatus()))
    session.check(violations)
  }

  async #listBackups(): Promise<void> {
    const { backups } = await this.#session.until('all machines list their backups', async () => {
      const found = await this.#ask(Backups, 'volume', 'list', CLAIM)
      if (found.silent.length > 0) throw new Error(JSON.stringify(found.silent))
      return found
    })
    this.backups = [...new Set(backups.map(({ at }) => at))]
    const [newest] = retained(this.backups)
    this.backupPlaces = backups.filter(({ at }) => at === newest).map(({ place }) => place)
  }

  retainedBackups(): Copy[] {
    return retained(this.backups).map((at) => ({
      flags: ['--at', timeText(at)],
      rows: this.savedRows.get(at) ?? [],
    }))
  }

  /** Lists the set-aside directories of the machines that answer, for one claim or for all. */
  async setAside(onlyClaim?: string): Promise<(Copy & z.infer<typeof SetAside>['copies'][number])[]> {
    const { copies } = await this.#ask(SetAside, 'volume', 'list', '--set-aside')
    const view = await this.#session.site.view()
    return copies.flatMap(({ machine, path, claim }) => {
      const directory = this.#directoryOn(view, machine, path)
      if (directory === null || claim !== (onlyClaim ?? claim)) return []
      return { machine, path, claim, flags: ['--from', `${machine}:${path}`], rows: rowsIn(directory) }
    })
  }

  /** Downloads a copy with `volume get`, and checks its rows. Returns whether the command has succeeded. */
  async download(host: LabHost, { flags, rows }: Copy, timeoutMs?: number): Promise<boolean> {
    const output = `${DISK_PATH}/download-${++this.#downloads}`
    const words = ['volume', 'get', CLAIM, '.', ...flags, '--output', output]
    if ((await this.#session.type(host, words, timeoutMs)).exitCode !== 0) return false

    this.#session.check(missingRows(`the download of ${flags.join(' ')}`, rows, rowsIn(pathOn(host, output))))
    return true
  }

  #directoryOn(view: LabView, machine: string, path: string): string | null {
    const [host] = this.#session.hostsWhere(view, ({ self }) => self.name === machine)
    const directory = host === undefined || !this.#session.site.isOn(host) ? null : pathOn(host, path)
    return directory !== null && existsSync(directory) ? directory : null
  }

  async #lastingFalseStatus(): Promise<string[]> {
    let violations: string[] = []
    const isTrue = async (): Promise<boolean> => {
      const savedAt = await this.#savedAt()
      await this.#listBackups()
      violations = falseStatus(savedAt, this.backups)
      return violations.length === 0
    }
    await this.#session.until('the status is true', isTrue, STATUS_LAG_MS).catch((error: unknown) => {
      if (!(error instanceof WaitTimeoutError) || violations.length === 0) throw error
    })
    return violations
  }

  /** Returns the time that `muster status` shows as "volumes saved". */
  async #savedAt(): Promise<number | null> {
    const session = this.#session
    const text = await session.until('a server reports the health', async () =>
      getText((await session.server()).access.socket(), '/v1/health'),
    )
    return (
      Health.parse(JSON.parse(text)).remarks?.saved?.oldest.find(({ claim }) => claim === CLAIM)?.at ?? null
    )
  }

  async #ask<T>(schema: z.ZodType<T>, ...words: string[]): Promise<T> {
    return schema.parse(JSON.parse(await this.#session.ask([...words, '--json'])))
  }
}

const rowsIn = (directory: string): Row[] => parseRows(readTextOrNull(join(directory, ROWS_FILE)) ?? '')
