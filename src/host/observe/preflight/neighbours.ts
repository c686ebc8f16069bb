/** Turns peer reports and probe results into warnings about firewalls and clock skew. */
import { type HostProblem, peerProblemCode } from '../../../core/base/problem.ts'
import { NEIGHBOUR_PATHS, type NeighbourPath, type NeighbourReport } from './neighbour-protocol.ts'

/** The maximum tolerated clock skew. A larger skew can make machines reject new certificates as not yet valid. */
const CLOCK_SKEW_MAX_MS = 60_000
/** How long a failure must last to be reported. The mesh needs about 20 s to recover from an IP or token change. */
export const REPORT_AFTER_MS = 30_000
export const NEIGHBOUR_TTL_MS = 30_000

interface Neighbour {
  report: NeighbourReport
  clockAheadMs: number
  /**
   * The monotonic time since which this peer's clock has differed too much from ours, or null. It is used to report
   * only lasting skew, because clocks are often wrong just after a boot.
   */
  skewedSince: number | null
  lastSeenAt: number
}

export class Neighbours {
  readonly #neighbours = new Map<string, Neighbour>()
  /** The times of the first and the latest failed probe, for each peer and network path. */
  readonly #failures = new Map<string, { readonly since: number; readonly at: number }>()

  /** `wallMs` is this machine's wall-clock time. `now` is monotonic time, in all methods of this class. */
  recordReport(peer: string, report: NeighbourReport, wallMs: number, now: number): void {
    const aheadMs = report.now - wallMs
    const isSkewed = Math.abs(aheadMs) > CLOCK_SKEW_MAX_MS
    const skewedSince = isSkewed ? (this.#neighbours.get(peer)?.skewedSince ?? now) : null
    this.#neighbours.set(peer, { report, clockAheadMs: aheadMs, skewedSince, lastSeenAt: now })
  }

  recordProbe(peer: string, path: NeighbourPath, hasArrived: boolean, now: number): void {
    const key = `${peer} ${path}`
    const failure = this.#failures.get(key)
    const isOngoing = failure !== undefined && now - failure.at <= NEIGHBOUR_TTL_MS
    if (hasArrived) this.#failures.delete(key)
    else this.#failures.set(key, { since: isOngoing ? failure.since : now, at: now })
  }

  /** Clears the probe failures of disconnected peers, which may reconnect over a different route. */
  retainOnly(connected: ReadonlySet<string>): void {
    for (const key of this.#failures.keys()) {
      if (!connected.has(key.slice(0, key.indexOf(' ')))) this.#failures.delete(key)
    }
  }

  /** Clears a peer's probe failures after it reconnected or this machine's IP addresses changed. */
  resetPeer(peer: string): void {
    for (const path of NEIGHBOUR_PATHS) this.#failures.delete(`${peer} ${path}`)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined) {
      this.#neighbours.set(peer, { ...neighbour, report: { ...neighbour.report, lost: [] } })
    }
  }

  hasSuspectedProblem(peer: string): boolean {
    const isSkewed = (this.#neighbours.get(peer)?.skewedSince ?? null) !== null
    return isSkewed || NEIGHBOUR_PATHS.some((path) => this.#failures.has(`${peer} ${path}`))
  }

  /** Returns the paths whose probes have failed recently, and for at least `REPORT_AFTER_MS`. */
  failingPaths(peer: string, now: number): NeighbourPath[] {
    return NEIGHBOUR_PATHS.filter((path) => {
      const failure = this.#failures.get(`${peer} ${path}`)
      return (
        failure !== undefined &&
        now - failure.at <= NEIGHBOUR_TTL_MS &&
        failure.at - failure.since >= REPORT_AFTER_MS
      )
    })
  }

  problems(now: number, port: number, interfaceName: string): HostProblem[] {
    for (const [peer, { lastSeenAt }] of this.#neighbours) {
      if (now - lastSeenAt > NEIGHBOUR_TTL_MS) this.#neighbours.delete(peer)
    }
    const sortedNeighbours = [...this.#neighbours].sort(([, a], [, b]) =>
      a.report.name < b.report.name ? -1 : 1,
    )

    const namesWhere = (test: (peer: string, neighbour: Neighbour) => boolean): string[] =>
      sortedNeighbours
        .filter(([peer, neighbour]) => test(peer, neighbour))
        .map(([, { report }]) => report.name)

    const ufwRules = { udp: `allow ${port}/udp`, mesh: `allow in on ${interfaceName}` }
    const pathTexts = { udp: `to ${port}/udp`, mesh: `through the mesh (${interfaceName})` }
    const problems: HostProblem[] = []
    for (const path of NEIGHBOUR_PATHS) {
      const hint = (location: string): string =>
        `allow this traffic ${location}: with ufw \`ufw ${ufwRules[path]}\`; \`muster doctor\` there prints all commands for ufw or firewalld, including those for the pod range`

      const unreachedNames = namesWhere((peer) => this.failingPaths(peer, now).includes(path))
      if (unreachedNames.length > 0) {
        problems.push({
          code: path === 'udp' ? 'firewall.udp' : 'firewall.mesh',
          message: `packets that this machine sends ${pathTexts[path]} do not reach ${unreachedNames.join(', ')}: most likely a firewall drops them`,
          machines: unreachedNames,
          hint: hint(`on ${unreachedNames.join(', ')}`),
        })
      }

      const senders = namesWhere((_, { report }) => report.lost.includes(path))
      if (senders.length > 0) {
        problems.push({
          code: path === 'udp' ? 'firewall.udp-here' : 'firewall.mesh-here',
          message: `packets sent by ${senders.join(', ')} ${pathTexts[path]} do not arrive here: most likely this machine's firewall drops them`,
          machines: senders,
          hint: hint('on this machine'),
        })
      }
    }

    for (const [, { report, clockAheadMs: aheadMs, skewedSince, lastSeenAt }] of sortedNeighbours) {
      if (skewedSince !== null && lastSeenAt - skewedSince >= REPORT_AFTER_MS) {
        problems.push({
          code: `clock.differs.${report.name}`,
          message: `the clock of ${report.name} is ${Math.round(Math.abs(aheadMs) / 1_000)} s ${aheadMs > 0 ? 'ahead of' : 'behind'} this machine's`,
          hint: 'certificates issued by one machine may not be valid on the other: synchronise both clocks, for example with `timedatectl set-ntp true`',
        })
      }
      for (const { code, message, hint } of report.problems) {
        problems.push({
          code: peerProblemCode(code, report.name),
          severity: 'warning',
          message: `${report.name}: ${message}`,
          hint: `on ${report.name}: ${hint}`,
        })
      }
    }
    return problems
  }
}
