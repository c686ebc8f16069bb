/** Makes sure that a rotated network token opens a backup (rule 35 of docs/protocol.md). */
import { errorText } from '../../core/base/error-text.ts'
import { compareText } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { encodeToken, type Token } from '../../core/base/token.ts'
import { type CheckedBackup, isEncryptedWith } from './backup-file.ts'
import { type BackupLocations, isServer } from './backup-locations.ts'
import { generateBackupName } from './backup-names.ts'
import type { PeerCopies } from './peer-copies.ts'
import type { BackupSaver } from './save-backup.ts'
import type { BackupCluster, BackupOptions } from './types.ts'

/** How long each server gets to save the backup before the next one tries. It is also the delay between retries. */
const ATTEMPT_INTERVAL_MS = 60_000
/** How long the answer to `muster token rotate` waits for the backup, because it delays the output of the new token. */
const REPORT_TIMEOUT_MS = 20_000
const REPORT_POLL_INTERVAL_MS = 500

export class BackupAfterRotation {
  readonly #options: BackupOptions
  readonly #locations: BackupLocations
  readonly #peers: PeerCopies
  readonly #saver: BackupSaver
  /** When this server tries to save the missing backup, by the monotonic clock. Null if no backup is missing. */
  #attemptAt: number | null = null
  #missingSince: number | null = null
  #failure: string | null = null

  constructor(options: BackupOptions, locations: BackupLocations, peers: PeerCopies, saver: BackupSaver) {
    this.#options = options
    this.#locations = locations
    this.#peers = peers
    this.#saver = saver
  }

  /** Saves a backup if the newest token opens none on this server. The servers try one after another. */
  async reconcile(): Promise<void> {
    const { clock } = this.#options
    const cluster = this.#options.cluster()
    if (cluster === null || !(await this.#isMissing(cluster))) {
      this.#attemptAt = null
      this.#missingSince = null
      this.#failure = null
      return
    }

    this.#missingSince ??= clock.monotonic()
    const aliveIds = cluster.servers.flatMap(({ id, alive }) => (alive ? id : [])).sort(compareText)
    this.#attemptAt ??= clock.monotonic() + aliveIds.indexOf(cluster.self.id) * ATTEMPT_INTERVAL_MS
    if (clock.monotonic() < this.#attemptAt || this.#saver.isSaving) return

    this.#attemptAt = clock.monotonic() + ATTEMPT_INTERVAL_MS
    await this.#peers.catchUp()
    if (await this.#isMissing(cluster)) await this.#save()
  }

  /** Saves a backup as soon as `previous` has been replaced. Returns a sentence on where the new token opens one. */
  async saveAndReport(previous: Token | null): Promise<string> {
    const { clock } = this.#options
    const timeout = new AbortController()
    const progress: Progress = { having: [], lacking: [] }

    // The rotation has already happened, so an error here must not hide the new token.
    await Promise.race([
      this.#spread(previous, progress, timeout.signal).catch((error: unknown) => {
        this.#failure = errorText(error)
      }),
      clock.sleep(REPORT_TIMEOUT_MS, timeout.signal),
    ]).finally(() => timeout.abort())

    const { having, lacking } = progress
    if (having.length === 0) {
      const reason = this.#failure === null ? '' : `: ${this.#failure}`
      return `Keep the old token until \`muster snapshot list\` shows a new backup, because none is confirmed yet${reason}`
    }
    const exception = `, but not yet on ${lacking.join(', ')}, which still needs the old token`
    return `The new token opens a backup on ${having.join(', ')}${lacking.length === 0 ? '' : exception}`
  }

  problems(): HostProblem[] {
    // An early failure is normal with k3s, while another server is making the backup.
    const missingMs = this.#missingSince === null ? 0 : this.#options.clock.monotonic() - this.#missingSince
    if (this.#failure === null || missingMs < ATTEMPT_INTERVAL_MS) return []

    return [
      {
        code: 'backup.token-rotated',
        message: `the token was rotated, and the new token opens no backup yet: ${this.#failure}`,
        hint: 'keep the old token. muster retries every minute; `muster snapshot save` makes a backup now, or shows why it fails',
      },
    ]
  }

  /** Updates `progress` until every location has a backup for the new token, or this server has done what it can. */
  async #spread(previous: Token | null, progress: Progress, signal: AbortSignal): Promise<void> {
    let ownSave = 'not-started' as 'not-started' | 'started' | 'done'

    while (!signal.aborted) {
      const [token] = this.#options.tokens()
      if (token !== null && (previous === null || encodeToken(token) !== encodeToken(previous))) {
        const isLastLook = ownSave === 'done'
        Object.assign(progress, await this.#findCopies(token))
        if (isLastLook || progress.lacking.length === 0) return

        // With k3s, this fails once another server holds the disruption lock. That server then makes the backup.
        if (progress.having.length === 0 && ownSave === 'not-started') {
          ownSave = 'started'
          void this.#save().then((isSaved) => {
            if (isSaved) ownSave = 'done'
          })
        }
      }
      await this.#options.clock.sleep(REPORT_POLL_INTERVAL_MS, signal).catch(() => undefined)
    }
  }

  async #findCopies(token: Token): Promise<Progress> {
    const cluster = this.#locations.cluster()
    const { backups } = await this.#locations.list(cluster)
    const verified = backups
      .filter((backup) => opens(token, backup, cluster))
      .flatMap(({ places }) => places.flatMap(({ name, verifiedAt }) => (verifiedAt === null ? [] : name)))

    const expected = [
      ...cluster.servers.filter(({ alive }) => alive),
      ...this.#locations.external.destinations,
    ]
    const names = expected.map(({ name }) => name)
    return {
      having: names.filter((name) => verified.includes(name)),
      lacking: names.filter((name) => !verified.includes(name)),
    }
  }

  async #isMissing(cluster: BackupCluster): Promise<boolean> {
    const [token] = this.#options.tokens()
    if (token === null || !cluster.isTokenRotated || !cluster.hasManagedDatastore || !isServer(cluster)) {
      return false
    }
    const stored = await this.#locations.local.list()
    return !stored.some((backup) => backup.verifiedAt !== null && opens(token, backup, cluster))
  }

  /** Returns whether the backup was saved. */
  async #save(): Promise<boolean> {
    try {
      await this.#saver.save(generateBackupName('after-rotation', this.#options.clock.now()))
      this.#failure = null
    } catch (error) {
      this.#failure = errorText(error)
      this.#options.log('warn', 'backup.failed', { message: this.#failure })
    }
    return this.#failure === null
  }
}

/** The locations that have, and that lack, a backup which the new token opens. */
interface Progress {
  having: readonly string[]
  lacking: readonly string[]
}

const opens = (token: Token, { about }: CheckedBackup, { id }: BackupCluster): boolean =>
  about.cluster === id && isEncryptedWith(token, about)
