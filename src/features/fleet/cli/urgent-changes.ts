/** Makes the changes that do not wait for a site's wave: revocations, and a new key for the same bucket. */
import { KEEP_WAITING, waitFor } from '../../../cli/framework/query-daemon.ts'
import { limitConcurrency } from '../../../host/base/limit-concurrency.ts'
import type { Part } from '../core/parts.ts'
import type { ChangeResult } from '../core/site-state.ts'
import type { RemoteSite } from './site.ts'
import { CONCURRENT_READS_MAX, type WaveRunner } from './waves.ts'

const URGENT_ATTEMPTS = 4
const URGENT_RETRY_INTERVAL_MS = 2_000

export class UrgentChanges {
  readonly #runner: Pick<WaveRunner, 'stateOf'>
  readonly #limitReads = limitConcurrency(CONCURRENT_READS_MAX)
  /** The sites at which a revoked key may still work. `failed` sites have answered, but kept the key. */
  readonly #unrevoked = new Map<RemoteSite, 'offline' | 'no-context' | 'failed'>()

  constructor(runner: Pick<WaveRunner, 'stateOf'>) {
    this.#runner = runner
  }

  /**
   * Sends new credentials for an unchanged bucket URL. A site that does not get them here gets them, or fails, in its
   * wave.
   */
  async replaceBucketKeys(sites: readonly RemoteSite[]): Promise<void> {
    const replaceKey = async (site: RemoteSite): Promise<void> => {
      const { phase, pending } = this.#runner.stateOf(site)
      if (!site.site.bucket || (phase !== 'failed' && !pending.includes('bucket'))) return

      const result = await changeIfUrgent(site, 'bucket', true, URGENT_ATTEMPTS)
      const { printNote } = site.site.context
      if (result.kind === 'sent') printNote('the bucket has its new key')
      if (result.kind === 'later') printNote(`the bucket is not changed yet: ${result.why}`)
      if (result.kind === 'failed') printNote(result.problem.reason)
    }

    await Promise.all(sites.map((site) => this.#limitReads(() => replaceKey(site))))
  }

  async revoke(sites: readonly RemoteSite[], isConfirmed: boolean): Promise<void> {
    const revocations: Promise<void>[] = []
    for (const site of sites.filter((candidate) => candidate.site.revoked.length > 0)) {
      const { phase, pending } = this.#runner.stateOf(site)
      const hasContext = !(site.site.savedContext instanceof Error)
      if (!hasContext) {
        this.#unrevoked.set(site, 'no-context')
      } else if (!site.isSkipped && phase === 'offline') {
        this.#unrevoked.set(site, 'offline')
      } else if (site.isSkipped || phase === 'failed' || pending.includes('revoked')) {
        revocations.push(this.#limitReads(() => this.#revokeAt(site, isConfirmed, URGENT_ATTEMPTS)))
      }
    }
    await Promise.all(revocations)
  }

  /** Unless the run is confirmed, this only finds out whether a revoked key may still work at the site. */
  async #revokeAt(site: RemoteSite, isConfirmed: boolean, attempts: number): Promise<void> {
    const { printNote } = site.site.context
    const result = await changeIfUrgent(site, 'revoked', isConfirmed, attempts)
    if (result.kind === 'sent') printNote('the revoked keys are removed')
    if (result.kind === 'failed') printNote(`cannot revoke keys: ${result.problem.reason}`)

    if (result.kind === 'sent' || result.kind === 'unchanged') this.#unrevoked.delete(site)
    else this.#unrevoked.set(site, result.kind === 'later' ? 'offline' : 'failed')
  }

  /**
   * Tries once more at the sites that were offline. Such a site may have come online in a wave that the run never
   * reached, or only to refuse the folder.
   */
  async revokeAtMissedSites(): Promise<void> {
    const missedSites = [...this.#unrevoked].filter(([, cause]) => cause === 'offline')
    await Promise.all(missedSites.map(([site]) => this.#limitReads(() => this.#revokeAt(site, true, 1))))
  }

  /** Returns null if no site still has a revoked key. */
  unrevoked(): { readonly text: string; readonly hasFailed: boolean } | null {
    if (this.#unrevoked.size === 0) return null
    const names = [...this.#unrevoked.keys()].map(({ name }) => name)
    return {
      text: `a revoked key may still work at ${names.join(', ')}`,
      hasFailed: [...this.#unrevoked.values()].includes('failed'),
    }
  }
}

/** Sends a change that does not wait for the site's wave, and repeats it while the site is busy. */
function changeIfUrgent(
  site: RemoteSite,
  part: Part,
  isConfirmed: boolean,
  attempts: number,
): Promise<ChangeResult> {
  let attemptCount = 0

  // `site.change` reports a failed request as its result.
  return waitFor({
    request: () => site.change(part, async ({ isUrgent = false }) => isConfirmed && isUrgent),
    intervalMs: URGENT_RETRY_INTERVAL_MS,
    check(result) {
      attemptCount += 1
      return result.kind === 'later' && attemptCount < attempts ? KEEP_WAITING : result
    },
  })
}
