/** Detects machines that missed a token rotation and need the new token from an operator. */
import { setBounded } from '../../../../core/base/bounded-map.ts'
import type { HostProblem } from '../../../../core/base/problem.ts'

/** How long a connection rejected for an old token is remembered. Each further attempt restarts this time. */
const REJECTION_TTL_MS = 60_000
/**
 * The number of rejected connections before an outdated token is reported, because one failure may have other causes.
 */
const REJECTIONS_MIN = 3
const MACHINES_MAX = 64

interface RejectionCount {
  count: number
  lastAt: number
}

export class FormerTokenDetector {
  /** The machines that this machine rejected for using an old token, by IP address. */
  readonly #rejected = new Map<string, RejectionCount>()
  /** The peers that rejected this machine because its network token is outdated, by IP address. */
  readonly #rejectedBy = new Map<string, RejectionCount>()

  recordRejected(ip: string, now: number): void {
    countRejection(this.#rejected, ip, now)
  }

  recordRejectedBy(ip: string, now: number): void {
    countRejection(this.#rejectedBy, ip, now)
  }

  clearRejections(ip: string): void {
    this.#rejected.delete(ip)
    this.#rejectedBy.delete(ip)
  }

  /**
   * Returns warnings about outdated network tokens: for peers that this machine recently rejected, and for peers that
   * rejected this machine. A peer's rejection is ignored if its IP is in `connected`, since it now accepts us.
   */
  problems(now: number, connected: ReadonlySet<string>): HostProblem[] {
    const problems: HostProblem[] = []
    const outdatedIps = recentIps(this.#rejected, 1, now)
    if (outdatedIps.length > 0) {
      problems.push({
        code: 'token.former-there',
        message: `${outdatedIps.join(', ')} still ${outdatedIps.length === 1 ? 'has' : 'have'} an old token of this network, so this machine rejects ${outdatedIps.length === 1 ? 'it' : 'them'}`,
        hint: 'if the rejected machine is yours, print the current token with `muster token pin`, write it into that machine’s configuration, and restart muster there',
      })
    }

    const rejectingIps = recentIps(this.#rejectedBy, REJECTIONS_MIN, now).filter((ip) => !connected.has(ip))
    if (rejectingIps.length > 0) {
      problems.push({
        code: 'token.refused',
        message: `this machine has an old token, or was revoked, so ${rejectingIps.join(', ')} ${rejectingIps.length === 1 ? 'rejects' : 'reject'} its connections`,
        hint: 'on a server of the cluster, `muster token pin` prints the current token: write it into this machine’s configuration, and restart muster',
      })
    }

    return problems
  }
}

function countRejection(rejections: Map<string, RejectionCount>, ip: string, now: number): void {
  const previous = rejections.get(ip)
  const isExpired = previous === undefined || now - previous.lastAt > REJECTION_TTL_MS
  setBounded(rejections, ip, { count: isExpired ? 1 : previous.count + 1, lastAt: now }, MACHINES_MAX)
}

const recentIps = (
  rejections: ReadonlyMap<string, RejectionCount>,
  minCount: number,
  now: number,
): string[] =>
  [...rejections]
    .filter(([, rejection]) => rejection.count >= minCount && now - rejection.lastAt <= REJECTION_TTL_MS)
    .map(([ip]) => ip)
    .sort()

/**
 * Reports that the configured token has been replaced by a rotation. This is only informational, because the configured
 * token is needed only if the machine rejoins after a reset.
 */
export const FORMER_TOKEN_PROBLEM: HostProblem = {
  code: 'token.former',
  message: 'the network’s token was rotated, but this machine’s configuration still has the old token',
  hint: '`muster token pin` prints the new token: write it into the configuration, or the machine cannot join again after a reset. Keep a copy of the old token as long as you have backups that were encrypted with it',
}
