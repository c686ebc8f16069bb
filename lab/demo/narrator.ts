/** Prints status changes as readable lines with the time, the host and the event. */
import { styleText } from 'node:util'
import type { StatusDocument } from '../../src/core/status/status.ts'
import type { LabHost } from '../machines/host.ts'
import type { StatusChange } from '../machines/watch.ts'

type Style = Parameters<typeof styleText>[0]

const HOST_STYLES: readonly Style[] = [
  'cyan',
  'magenta',
  'blue',
  'green',
  'yellow',
  'cyanBright',
  'magentaBright',
]

/** Explains the stages whose names are not self-explanatory. */
const STAGE_TEXTS: Readonly<Partial<Record<StatusDocument['self']['stage'], string>>> = {
  discovering: 'looks for other machines',
  founding: 'votes on forming a cluster',
  meshing: 'connects to the others',
  distributing: 'waits for the cluster’s database',
}

/** Longer lists of names are shown as a count. */
const NAMES_MAX = 4
/** States that last less than this are transient, and are not printed. */
const LASTING_MS = 2_500

export class Narrator {
  /** Whether status changes are printed. A scenario that describes its own steps can turn this off. */
  isDetailed = true
  readonly #stream: NodeJS.WritableStream
  /** Host names by node ID. Node names are not used, because loopback daemons all share one host name. */
  readonly #names = new Map<string, string>()
  /** The last status of each host, which is kept while the host is unreachable. */
  readonly #last = new Map<number, StatusDocument>()
  #leader = ''
  /** For each host and kind of state: when it began, and whether it was printed. */
  readonly #lasting = new Map<string, { text: string; sinceMs: number; isReported: boolean }>()
  /** The printed problems that are still active, by code, with the affected hosts. */
  readonly #problems = new Map<string, Set<number>>()
  /** The last printed wait reason. Usually all hosts wait for the same thing. */
  #waitReason = ''

  constructor(stream: NodeJS.WritableStream) {
    this.#stream = stream
  }

  print(text: string): void {
    this.#stream.write(`${text}\n`)
  }

  heading(text: string): void {
    this.print(`\n${this.#style('bold', text)}`)
  }

  event(atMs: number, host: { readonly name: string; readonly index: number } | null, text: string): void {
    const time = `${(atMs / 1_000).toFixed(2).padStart(7)} s`
    const style = host === null ? 'bold' : (HOST_STYLES[(host.index - 1) % HOST_STYLES.length] ?? 'bold')
    const name = this.#style(style, (host?.name ?? 'cluster').padEnd(8))
    this.print(`${this.#style('dim', time)}  ${name}  ${text}`)
  }

  good = (text: string): string => this.#style('green', text)
  bad = (text: string): string => this.#style('red', text)
  warn = (text: string): string => this.#style('yellow', text)
  strong = (text: string): string => this.#style('bold', text)

  /** Must be called on every poll, even without a change, to measure how long states last. */
  reportChange({ host, before, after, atMs }: StatusChange): void {
    if (!this.isDetailed) return
    if (after === null) {
      this.event(atMs, host, this.warn('does not answer'))
      this.#forget(host.index)
      return
    }
    this.#names.set(after.self.id, host.name)
    const last = this.#last.get(host.index) ?? null
    this.#last.set(host.index, after)
    const changes = this.#ownChanges(last, after)
    if (before === null) changes.unshift(last === null ? 'has started' : 'answers again')
    const { stage } = after.self
    if (stage !== last?.self.stage) changes.push(this.#stageText(stage))
    if (changes.length > 0) this.event(atMs, host, changes.join(', '))
    this.#printLeader(after, atMs)
    this.#printProblems(host, after, atMs)
    this.#printWaiting(host, after, atMs)
  }

  #ownChanges(before: StatusDocument | null, after: StatusDocument): string[] {
    const changes: string[] = []
    const { self, cluster, nodes } = after
    const known = new Set(before?.nodes.map((node) => node.id))
    const found = nodes
      .filter((node) => node.id !== self.id && !known.has(node.id))
      .map((node) => this.#nameOf(node))
    if (found.length > 0) {
      changes.push(`finds ${found.length > NAMES_MAX ? `${found.length} others` : found.join(', ')}`)
    }
    if (cluster.id !== null && cluster.id !== before?.cluster.id) {
      changes.push(`joins cluster ${cluster.id.slice(0, 12)}`)
    }
    if (self.address !== null && self.address !== before?.self.address) {
      changes.push(`becomes ${self.role} at ${self.address}`)
    }
    const describe = [describePaths, describeMember]
    for (const text of describe) {
      const now = text(after)
      if (now !== null && now !== (before === null ? null : text(before))) changes.push(now)
    }
    return changes
  }

  /** Replaces nodes' names by hosts' names. */
  #withHosts(text: string, nodes: StatusDocument['nodes']): string {
    const names = new Map(nodes.map((node) => [node.name, this.#nameOf(node)]))
    return text.replace(/[A-Za-z0-9-]+/g, (word) => names.get(word) ?? word)
  }

  #nameOf(node: { readonly id: string; readonly name: string }): string {
    return this.#names.get(node.id) ?? node.name
  }

  #stageText(stage: StatusDocument['self']['stage']): string {
    const text = STAGE_TEXTS[stage] ?? `is ${stage}`
    if (stage === 'ready') return this.good(text)
    return stage === 'blocked' ? this.bad(text) : text
  }

  /** Prints the first thing that a host is waiting for, once the wait has lasted for `LASTING_MS`. */
  #printWaiting(host: LabHost, { waitingFor: [waits], nodes }: StatusDocument, atMs: number): void {
    const text = this.#withHosts(waits?.replace(/ \(since [^)]*\)$/, '') ?? '', nodes)
    if (!this.#lasts(`${host.index} waits`, text, atMs) || text === '' || text === this.#waitReason) return
    this.#waitReason = text
    this.event(atMs, null, `waits for ${text}`)
  }

  /** Prints a new leader when the first host reports it. */
  #printLeader({ cluster, nodes }: StatusDocument, atMs: number): void {
    const leader = nodes.find((node) => node.id === cluster.leader)
    const key = `${cluster.term} ${leader?.id}`
    if (leader === undefined || this.#leader === key) return
    this.#leader = key
    this.event(atMs, null, this.strong(`the leader is ${this.#nameOf(leader)}`))
  }

  /** Prints a problem once it has lasted on any host, and again when it has cleared on all hosts. */
  #printProblems(host: LabHost, { problems, nodes }: StatusDocument, atMs: number): void {
    const now = new Map(problems.map((problem) => [problem.code, problem]))
    for (const { code, severity, message } of now.values()) {
      if (severity === 'info' || !this.#lasts(`${host.index} problem ${code}`, code, atMs)) continue
      const reporters = this.#problems.get(code) ?? new Set()
      this.#problems.set(code, reporters.add(host.index))
      if (reporters.size === 1)
        this.event(atMs, host, this.warn(`${code}: ${this.#withHosts(message, nodes)}`))
    }
    const keyPrefix = `${host.index} problem `
    for (const key of this.#lasting.keys()) {
      if (!key.startsWith(keyPrefix) || now.has(key.slice(keyPrefix.length))) continue
      this.#lasting.delete(key)
      this.#problemGone(key.slice(keyPrefix.length), host.index, atMs)
    }
  }

  #problemGone(code: string, index: number, atMs: number): void {
    const reporters = this.#problems.get(code)
    if (reporters?.delete(index) !== true || reporters.size > 0) return
    this.#problems.delete(code)
    this.event(atMs, null, `${code} is over`)
  }

  /** Returns true once when `text` has lasted long enough. A different text for the key restarts the timer. */
  #lasts(key: string, text: string, atMs: number): boolean {
    const entry = this.#lasting.get(key)
    if (entry === undefined || entry.text !== text) {
      this.#lasting.set(key, { text, sinceMs: atMs, isReported: false })
      return false
    }
    if (entry.isReported || atMs - entry.sinceMs < LASTING_MS) return false
    entry.isReported = true
    return true
  }

  #forget(index: number): void {
    for (const key of this.#lasting.keys()) if (key.startsWith(`${index} `)) this.#lasting.delete(key)
    for (const reporters of this.#problems.values()) reporters.delete(index)
  }

  #style(style: Style, text: string): string {
    return styleText(style, text, { stream: this.#stream })
  }
}

/** Returns null while paths are missing, to avoid printing a line on every poll. */
function describePaths({ self, nodes }: StatusDocument): string | null {
  const peers = nodes.filter((node) => node.id !== self.id && node.address !== null)
  if (self.address === null || peers.length === 0) return null
  if (peers.some((node) => node.path === 'none')) return null
  const relayed = peers.filter((node) => node.path === 'relayed').length
  const others = peers.length === 1 ? 'the other' : `the other ${peers.length}`
  return `reaches ${others}${relayed > 0 ? `, ${relayed} relayed` : ''}`
}

function describeMember({ self, distribution }: StatusDocument): string | null {
  const own = distribution.members.find((member) => member.name === self.name)
  if (self.role !== 'server' || own === undefined) return null
  if (!own.voter) return `copies the data of ${distribution.kind}`
  return own.healthy ? `runs ${distribution.kind}` : `runs ${distribution.kind}, which is not healthy yet`
}
