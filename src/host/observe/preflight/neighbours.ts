/** Turns peer reports and probe results into warnings about firewalls and clock skew. */
import { codeOfNeighbour, type HostProblem } from '../../../core/base/problem.ts'
import { NEIGHBOUR_PATHS, type NeighbourPath, type NeighbourReport } from './neighbour-protocol.ts'

/** The maximum tolerated clock skew. A larger skew can make machines reject new certificates as not yet valid. */
const CLOCK_SKEW_MAX_MS = 60_000
/** How long a failure must last to be reported. The mesh needs about 20 s to recover from an IP or token change. */
export const REPORT_AFTER_MS = 30_000
export const FORGET_MS = 30_000

interface Neighbour {
  word: NeighbourReport
  aheadMs: number
  /**
   * The monotonic time since which this peer's clock has differed too much from ours, or null. It is used to report
   * only lasting skew, because clocks are often wrong just after a boot.
   */
  apartSince: number | null
  heardAt: number
}

export class Neighbours {
  readonly #heard = new Map<string, Neighbour>()
  /** The times of the first and the latest failed probe, for each peer and network path. */
  readonly #failures = new Map<string, { readonly since: number; readonly at: number }>()

  hear(peer: string, word: NeighbourReport, wallMs: number, now: number): void {
    const aheadMs = word.now - wallMs
    const isApart = Math.abs(aheadMs) > CLOCK_SKEW_MAX_MS
    const apartSince = isApart ? (this.#heard.get(peer)?.apartSince ?? now) : null
    this.#heard.set(peer, { word, aheadMs, apartSince, heardAt: now })
  }

  tried(peer: string, path: NeighbourPath, arrives: boolean, now: number): void {
    const key = `${peer} ${path}`
    const known = this.#failures.get(key)
    const isOngoing = known !== undefined && now - known.at <= FORGET_MS
    if (arrives) this.#failures.delete(key)
    else this.#failures.set(key, { since: isOngoing ? known.since : now, at: now })
  }

  /** Clears the probe failures of disconnected peers, which may reconnect over a different route. */
  retainOnly(connected: ReadonlySet<string>): void {
    for (const key of this.#failures.keys()) {
      if (!connected.has(key.slice(0, key.indexOf(' ')))) this.#failures.delete(key)
    }
  }

  /** Clears a peer's probe failures after it reconnected or this machine's IP addresses changed. */
  changed(peer: string): void {
    for (const path of NEIGHBOUR_PATHS) this.#failures.delete(`${peer} ${path}`)
    const known = this.#heard.get(peer)
    if (known !== undefined) this.#heard.set(peer, { ...known, word: { ...known.word, lost: [] } })
  }

  isDoubted(peer: string): boolean {
    const isApart = (this.#heard.get(peer)?.apartSince ?? null) !== null
    return isApart || NEIGHBOUR_PATHS.some((path) => this.#failures.has(`${peer} ${path}`))
  }

  lostTo(peer: string, now: number): NeighbourPath[] {
    return NEIGHBOUR_PATHS.filter((path) => {
      const failure = this.#failures.get(`${peer} ${path}`)
      return (
        failure !== undefined &&
        now - failure.at <= FORGET_MS &&
        failure.at - failure.since >= REPORT_AFTER_MS
      )
    })
  }

  problems(now: number, port: number, interfaceName: string): HostProblem[] {
    for (const [peer, { heardAt }] of this.#heard) if (now - heardAt > FORGET_MS) this.#heard.delete(peer)
    const known = [...this.#heard].sort(([, a], [, b]) => (a.word.name < b.word.name ? -1 : 1))

    const names = (test: (peer: string, neighbour: Neighbour) => boolean): string[] =>
      known.filter(([peer, neighbour]) => test(peer, neighbour)).map(([, { word }]) => word.name)

    const rules = { udp: `allow ${port}/udp`, mesh: `allow in on ${interfaceName}` }
    const what = { udp: `to ${port}/udp`, mesh: `through the mesh (${interfaceName})` }
    const problems: HostProblem[] = []
    for (const path of NEIGHBOUR_PATHS) {
      const hint = (where: string): string =>
        `allow this traffic ${where}: with ufw \`ufw ${rules[path]}\`; \`muster doctor\` there prints all commands for ufw or firewalld, including those for the pod range`

      const there = names((peer) => this.lostTo(peer, now).includes(path))
      if (there.length > 0) {
        problems.push({
          code: path === 'udp' ? 'firewall.udp' : 'firewall.mesh',
          severity: 'warning',
          message: `packets that this machine sends ${what[path]} do not reach ${there.join(', ')}: most likely a firewall drops them`,
          machines: there,
          hint: hint(`on ${there.join(', ')}`),
        })
      }
      const senders = names((_, { word }) => word.lost.includes(path))
      if (senders.length > 0) {
        problems.push({
          code: path === 'udp' ? 'firewall.udp-here' : 'firewall.mesh-here',
          severity: 'warning',
          message: `packets sent by ${senders.join(', ')} ${what[path]} do not arrive here: most likely this machine's firewall drops them`,
          machines: senders,
          hint: hint('on this machine'),
        })
      }
    }
    for (const [, { word, aheadMs, apartSince, heardAt }] of known) {
      if (apartSince !== null && heardAt - apartSince >= REPORT_AFTER_MS) {
        problems.push({
          code: `clock.differs.${word.name}`,
          severity: 'warning',
          message: `the clock of ${word.name} is ${Math.round(Math.abs(aheadMs) / 1_000)} s ${aheadMs > 0 ? 'ahead of' : 'behind'} this machine's`,
          hint: 'certificates issued by one machine may not be valid on the other: synchronise both clocks, for example with `timedatectl set-ntp true`',
        })
      }
      for (const { code, message, hint } of word.problems) {
        problems.push({
          code: codeOfNeighbour(code, word.name),
          severity: 'warning',
          message: `${word.name}: ${message}`,
          hint: `on ${word.name}: ${hint}`,
        })
      }
    }
    return problems
  }
}
