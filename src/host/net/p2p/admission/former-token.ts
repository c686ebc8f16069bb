/** Detects machines that missed a token rotation: a person must give them the new one. */
import { setBounded } from '../../../../core/base/bounded-map.ts'
import type { HostProblem } from '../../../../core/base/problem.ts'

/** A rejected machine keeps dialling. */
const REMEMBERED_MS = 60_000
/** One broken handshake may be chance. */
const TURNED_AWAY_MIN = 3
const MACHINES_MAX = 64

interface TimesSeen {
  times: number
  at: number
}

export class FormerTokenDetector {
  /** Rejected here, by IP. */
  readonly #late = new Map<string, TimesSeen>()
  /** They know this machine's token, but rejected it. By IP. */
  readonly #closed = new Map<string, TimesSeen>()

  turnedAway(ip: string, now: number): void {
    note(this.#late, ip, now)
  }

  wasTurnedAwayBy(ip: string, now: number): void {
    note(this.#closed, ip, now)
  }

  met(ip: string): void {
    this.#late.delete(ip)
    this.#closed.delete(ip)
  }

  /** @param connected IPs that reject nobody */
  problems(now: number, connected: ReadonlySet<string>): HostProblem[] {
    const problems: HostProblem[] = []
    const late = recent(this.#late, 1, now)
    if (late.length > 0)
      problems.push({
        code: 'token.former-there',
        severity: 'warning',
        message: `${late.join(', ')} still ${late.length === 1 ? 'has' : 'have'} an old token of this network, so this machine rejects ${late.length === 1 ? 'it' : 'them'}`,
        hint: 'if that machine is yours, `muster token pin` prints the current token: write it into the configuration there, and restart muster there',
      })
    const closed = recent(this.#closed, TURNED_AWAY_MIN, now).filter((ip) => !connected.has(ip))
    if (closed.length > 0)
      problems.push({
        code: 'token.refused',
        severity: 'error',
        message: `this machine has an old token, or was revoked: ${closed.join(', ')} of the same network ${closed.length === 1 ? 'rejects' : 'reject'} it`,
        hint: 'on a server of the cluster, `muster token pin` prints the current token: write it into this machine’s configuration, and restart muster',
      })
    return problems
  }
}

function note(seen: Map<string, TimesSeen>, ip: string, now: number): void {
  const known = seen.get(ip)
  const isOld = known === undefined || now - known.at > REMEMBERED_MS
  setBounded(seen, ip, { times: isOld ? 1 : known.times + 1, at: now }, MACHINES_MAX)
}

const recent = (seen: ReadonlyMap<string, TimesSeen>, times: number, now: number): string[] =>
  [...seen]
    .filter(([, one]) => one.times >= times && now - one.at <= REMEMBERED_MS)
    .map(([ip]) => ip)
    .sort()

/** Only a reset makes it a problem: then the former token no longer lets this machine join. */
export const FORMER_TOKEN: HostProblem = {
  code: 'token.former',
  severity: 'info',
  message: 'the network’s token was rotated, but this machine’s configuration still has the old one',
  hint: '`muster token pin` prints the new one: write it into the configuration, or the machine cannot join again after a reset; keep the old one as long as you have backups from its time',
}
