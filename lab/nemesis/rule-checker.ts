/**
 * Checks the protocol's rules from outside the daemons. It records their log events and status reports, and looks for
 * contradictions between them.
 */
import type { StatusDocument } from '../../src/core/status/status.ts'

export interface LoggedEvent {
  readonly event: string
  readonly [field: string]: unknown
}

export const RULES = {
  genesis: 'one genesis on all hosts and in all logs',
  address: 'an address belongs to one node, for ever',
  leader: 'one leader in a term',
  plan: 'a certified plan never changes, and no node goes back',
  acts: 'one disruption lock at a time, each with one holder',
  ownHand: 'muster never stops two servers at once',
} as const
export type Rule = keyof typeof RULES

export class RuleChecker {
  readonly #violations = new Map<Rule, Set<string>>()
  readonly #counts = new Map<string, number>()
  readonly #geneses = new Map<string, string>()
  readonly #addressOf = new Map<string, string>()
  readonly #ownerOf = new Map<string, string>()
  readonly #leaders = new Map<number, string>()
  /** Certified plans by index: term and cause. */
  readonly #plans = new Map<number, string>()
  /** By host: its current node, and that node's highest index. */
  readonly #nodes = new Map<string, { readonly id: string; index: number }>()
  readonly #holders = new Map<number, string>()
  readonly #ended = new Set<number>()
  #lock: { readonly kind: string; readonly attempt: number } | null = null
  /** Hosts that stopped their datastore member and have not restarted it. */
  readonly #down = new Set<string>()

  faults(rule: Rule): string[] {
    return [...(this.#violations.get(rule) ?? [])]
  }

  count(event: string): number {
    return this.#counts.get(event) ?? 0
  }

  get genesis(): string | null {
    return [...this.#geneses.keys()][0] ?? null
  }

  get addresses(): number {
    return this.#ownerOf.size
  }

  /** The number of Raft terms that had a leader. */
  get leaders(): number {
    return this.#leaders.size
  }

  /** Processes the new log lines of all hosts. */
  lines(news: readonly { readonly host: string; readonly line: LoggedEvent }[]): void {
    // The order of lines from different hosts is unknown, so process lock releases before acquisitions.
    for (const { host, line } of news) {
      const { event, attempt } = line
      if ((event === 'act.done' || event === 'act.given-up') && typeof attempt === 'number')
        this.#ended.add(attempt)
      if (event === 'datastore.started' || event === 'datastore.adopted') this.#down.delete(host)
    }
    for (const { host, line } of news) this.#line(host, line)
  }

  #line(host: string, line: LoggedEvent): void {
    const { event, id, term, index, leader, genesis, act, attempt } = line
    const name = event === 'problem.appeared' && typeof line.code === 'string' ? kindOf(line.code) : event
    this.#counts.set(name, this.count(name) + 1)
    switch (event) {
      case 'node.started':
        if (typeof id === 'string' && this.#nodes.get(host)?.id !== id)
          this.#nodes.set(host, { id, index: -1 })
        return
      case 'cluster.founded':
      case 'cluster.joined':
        if (typeof genesis === 'string') this.#holdsGenesis(host, genesis)
        return
      case 'leader.elected':
      case 'leader.followed':
        if (typeof leader === 'string' && typeof term === 'number') this.#leads(host, leader, term)
        return
      case 'plan.certified':
        if (typeof term === 'number' && typeof index === 'number')
          this.#certified(host, index, `term ${term}, ${String(line.cause)}`)
        return
      case 'act.permitted':
        if (typeof act === 'string' && typeof attempt === 'number') this.#permitted(host, act, attempt)
        return
      case 'datastore.ending':
        this.#down.add(host)
        if (this.#down.size > 1)
          this.#addViolation(
            'ownHand',
            `ended by their own daemons at once: ${[...this.#down].sort().join(', ')}`,
          )
        return
      default:
    }
  }

  status(host: string, { cluster, self, nodes }: StatusDocument): void {
    if (cluster.id !== null) this.#holdsGenesis(host, cluster.id)
    const all = [...nodes.map(({ id, address }) => ({ id, address })), self]
    for (const { id, address } of all) {
      if (address === null) continue
      const before = this.#addressOf.get(id) ?? address
      if (before !== address)
        this.#addViolation('address', `${id} has ${address} on ${host}, and had ${before}`)
      const owner = this.#ownerOf.get(address) ?? id
      if (owner !== id) this.#addViolation('address', `${address} is ${id}'s on ${host}, and was ${owner}'s`)
      this.#addressOf.set(id, before)
      this.#ownerOf.set(address, owner)
    }
  }

  #addViolation(rule: Rule, text: string): void {
    this.#violations.set(rule, (this.#violations.get(rule) ?? new Set()).add(text))
  }

  #holdsGenesis(host: string, genesis: string): void {
    if (!this.#geneses.has(genesis)) this.#geneses.set(genesis, host)
    if (this.#geneses.size > 1)
      this.#addViolation(
        'genesis',
        [...this.#geneses].map(([id, first]) => `${id} first on ${first}`).join('; '),
      )
  }

  #leads(host: string, leader: string, term: number): void {
    const known = this.#leaders.get(term) ?? leader
    this.#leaders.set(term, known)
    if (known !== leader)
      this.#addViolation('leader', `term ${term}: ${host} knows ${leader}, another host knew ${known}`)
  }

  #certified(host: string, index: number, what: string): void {
    const known = this.#plans.get(index) ?? what
    this.#plans.set(index, known)
    if (known !== what)
      this.#addViolation('plan', `index ${index}: ${host} holds ${what}, another held ${known}`)
    const node = this.#nodes.get(host)
    if (node === undefined) return
    if (index < node.index)
      this.#addViolation('plan', `${host} went back from index ${node.index} to ${index}`)
    node.index = Math.max(node.index, index)
  }

  #permitted(host: string, kind: string, attempt: number): void {
    const id = this.#nodes.get(host)?.id ?? host
    const holder = this.#holders.get(attempt) ?? id
    this.#holders.set(attempt, holder)
    if (holder !== id)
      this.#addViolation('acts', `attempt ${attempt} was permitted to ${holder} and to ${id}`)
    const open = this.#lock
    if (open === null || attempt > open.attempt) {
      // If the server that initialises the datastore dies, the next server starts over in a new epoch.
      const isNextEpoch = open?.kind === 'initialise' && kind === 'initialise'
      if (open !== null && !this.#ended.has(open.attempt) && !isNextEpoch)
        this.#addViolation(
          'acts',
          `attempt ${attempt} (${kind}) began on ${host} before ${open.attempt} had ended`,
        )
      this.#lock = { kind, attempt }
    } else if (attempt < open.attempt)
      this.#addViolation('acts', `attempt ${attempt} was permitted on ${host} after attempt ${open.attempt}`)
  }
}

/** Returns the counter name for a problem code, without the node's name. */
const kindOf = (code: string): string => `problem.appeared ${code.split('.').slice(0, 2).join('.')}`
