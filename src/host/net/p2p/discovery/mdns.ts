/**
 * Finds peers by mDNS. Everybody answers everybody, with three kilobytes per query at ten nodes. So a node
 * asks ever less, and in a large network only some answer.
 */
import type { RemoteInfo } from 'node:dgram'
import type { PeerDiscovery, Startable } from '@libp2p/interface'
import { type MulticastDNSComponents, mdns } from '@libp2p/mdns'
import type { MulticastDNS } from 'multicast-dns'
import { isOnLocalNetwork } from '../addresses/addresses.ts'
import type { IsClusterInternal } from '../addresses/cluster-internal.ts'
import { CONNECTIONS_KEPT } from '../connections/connection-limit.ts'
import { type MulticastInterfaces, multicastInterfaces, sendFromEach } from './mdns-interfaces.ts'
import { mdnsGroupOn, openIpv6Mdns } from './mdns-ipv6.ts'

/** Disables libp2p's timer. */
const NEVER_MS = 2 ** 31 - 1
/** When machines start together, the first query reaches nobody. */
const FIRST_PAUSE_MS = 250
/** Without peers, a query disturbs nobody. */
const LONELY_PAUSE_MS = 5_000
/** Newcomers ask by themselves. */
const LAST_PAUSE_MS = 300_000
const DUPLICATE_MS = 100
const NAME_BYTES = 8
/** One unfragmented datagram. */
const ANSWER_BYTES_MAX = 1_400
const ANSWER_HEAD_BYTES = 13
/** They know all others. */
const ENOUGH_PEERS = 16
/** With a hundred answers to each newcomer, reading them was most of the cost of forming. */
const ANSWERS_WANTED = 6

export interface MdnsDiscovery {
  begin(listener: MdnsListener): Promise<void>
  /** For changed addresses. */
  renew(): Promise<void>
  /** For a rotated token. */
  retag(tag: string): Promise<void>
  error(): Error | null
  end(): Promise<void>
}

interface MdnsListener {
  onPeer(peer: string, addresses: readonly string[]): void
  peers(): number
  isConnected(peer: string): boolean
  members(): number
}

const NOBODY: MdnsListener = {
  onPeer: () => undefined,
  peers: () => 0,
  isConnected: () => false,
  members: () => 0,
}

/** With few connections, a node has all who are on: those few must answer, or machines search for minutes. */
export const shouldAnswer = (peers: number, members: number, dice: number): boolean =>
  dice * (peers < CONNECTIONS_KEPT ? peers : members) < ANSWERS_WANTED

export function nextPauseMs(pauseMs: number, peers: number): number {
  if (peers >= ENOUGH_PEERS) return LAST_PAUSE_MS
  return Math.min(pauseMs * 2, peers === 0 ? LONELY_PAUSE_MS : LAST_PAUSE_MS)
}

/** @libp2p/mdns has no method to query now, so its socket is used. */
interface MdnsService extends PeerDiscovery, Startable {
  readonly mdns?: {
    query(question: MdnsQuestion): void
    on(event: 'packet', listener: (packet: unknown, from: RemoteInfo) => void): void
    on(event: 'query', listener: QueryListener): void
    on(event: 'response', listener: ResponseListener): void
    listeners(event: 'response'): ResponseListener[]
    listeners(event: 'query'): QueryListener[]
    removeListener(event: 'response', listener: ResponseListener): void
    removeListener(event: 'query', listener: QueryListener): void
    on(event: 'error', listener: (error: Error) => void): void
    respond(answers: readonly MdnsAnswer[], to?: RemoteInfo): void
    emit(event: string, ...heard: readonly unknown[]): boolean
  }
}

type MdnsSocket = NonNullable<MdnsService['mdns']>
type QueryListener = (packet: { questions: readonly { readonly name: string }[] }, from: RemoteInfo) => void
type ResponseListener = (
  packet: { answers: readonly { readonly name: string; readonly data: unknown }[] },
  from: RemoteInfo,
) => void

interface MdnsQuestion {
  questions: { name: string; type: 'PTR' }[]
}

interface MdnsAnswer {
  readonly name: string
  readonly type: 'PTR' | 'TXT'
  readonly class?: 'IN'
  readonly ttl?: number
  readonly data: string
}

/** @libp2p/mdns names private addresses only, and machines on one switch may have none. */
export function withAllAddresses(
  answers: readonly MdnsAnswer[],
  own: readonly string[],
): readonly MdnsAnswer[] {
  const [named] = answers
  if (named === undefined) return answers
  const all = [...answers]
  let bytes = all.reduce((sum, answer) => sum + bytesOf(answer), 0)
  for (const address of own) {
    const data = `dnsaddr=${address}`
    const answer: MdnsAnswer = { name: named.data, type: 'TXT', class: 'IN', ttl: 120, data }
    if (all.some((known) => known.data === data)) continue
    bytes += bytesOf(answer)
    if (bytes > ANSWER_BYTES_MAX) break
    all.push(answer)
  }
  return all
}

/** The peer ID in an address record: `dnsaddr=/ip4/192.0.2.1/tcp/7946/p2p/12D3…`. */
const peerIn = (data: unknown): string => String(data).split('/p2p/')[1] ?? ''

const questionFor = (tag: string): MdnsQuestion => ({ questions: [{ name: tag, type: 'PTR' }] })

const bytesOf = ({ name, data }: MdnsAnswer): number => ANSWER_HEAD_BYTES + name.length + data.length

/** libp2p does not start it; its owner does, once the node listens. */
export function createMdnsDiscovery(
  tag: string,
  former: readonly string[],
  isInside: IsClusterInternal,
): (components: MulticastDNSComponents) => MdnsDiscovery {
  const peerName = Buffer.from(crypto.getRandomValues(new Uint8Array(NAME_BYTES))).toString('hex')
  return (components) => {
    const make = (serviceTag: string): MdnsService =>
      mdns({ serviceTag, interval: NEVER_MS, peerName })(components) as MdnsService
    const own: OwnAddresses = {
      addresses: () => components.addressManager.getAddresses().map(String),
      ways: () => multicastInterfaces(isInside),
    }
    const asking = new MdnsQuerier(make, own, former[0] ?? tag)
    for (const next of [...former.slice(1), tag]) void asking.retag(next)
    return asking
  }
}

interface OwnAddresses {
  addresses(): readonly string[]
  ways(): MulticastInterfaces
}

class MdnsQuerier implements MdnsDiscovery {
  readonly #make: (tag: string) => MdnsService
  readonly #own: OwnAddresses
  #service: MdnsService
  #tag: string
  /**
   * For former tokens' tags, under which a machine that was off or reset looks for the network: it is let in,
   * or told that its token is void.
   */
  readonly #former = new Map<string, MdnsService>()
  #listener = NOBODY
  #pause = FIRST_PAUSE_MS
  #askedAt = 0
  #timer: NodeJS.Timeout | undefined
  #error: Error | null = null
  #running = false
  readonly #adapted = new Map<MdnsSocket, MulticastDNS>()

  constructor(make: (tag: string) => MdnsService, own: OwnAddresses, tag: string) {
    this.#make = make
    this.#own = own
    this.#service = this.#serviceFor(tag)
    this.#tag = tag
  }

  async begin(listener: MdnsListener): Promise<void> {
    this.#listener = listener
    this.#running = true
    await this.#ask()
  }

  async renew(): Promise<void> {
    if (!this.#running) return
    await this.#stopAll()
    if (this.#running) await this.#ask()
  }

  async retag(tag: string): Promise<void> {
    if (tag === this.#tag) return
    this.#former.set(this.#tag, this.#service)
    this.#tag = tag
    this.#service = this.#serviceFor(tag)
    if (this.#running) await this.#ask()
  }

  #serviceFor(tag: string): MdnsService {
    const service = this.#make(tag)
    service.addEventListener('peer', ({ detail }) => {
      this.#listener.onPeer(detail.id.toString(), detail.multiaddrs.map(String))
    })
    return service
  }

  /** Queries twice: one may be lost, or leave before there is a route. */
  async #ask(): Promise<void> {
    clearTimeout(this.#timer)
    this.#pause = FIRST_PAUSE_MS
    await this.#open()
    clearTimeout(this.#timer)
    if (this.#running) this.#plan()
  }

  error(): Error | null {
    return this.#error
  }

  async end(): Promise<void> {
    this.#running = false
    clearTimeout(this.#timer)
    await this.#stopAll()
  }

  async #stopAll(): Promise<void> {
    for (const six of this.#adapted.values()) six.destroy()
    this.#adapted.clear()
    for (const service of [this.#service, ...this.#former.values()]) await service.stop()
  }

  async #open(): Promise<void> {
    this.#error = null
    // The kernel delivers unicast packets to the socket that was opened last, which must be the current
    // tag's.
    for (const [tag, service] of [...this.#former, [this.#tag, this.#service] as const]) {
      await service.start()
      this.#adapt(service, tag)
    }
    this.#askedAt = performance.now()
    this.#service.mdns?.on('query', ({ questions }) => {
      if (questions.some(({ name }) => name === this.#tag)) this.#askedAt = performance.now()
    })
    this.#service.mdns?.on('error', (error) => {
      this.#error = error
    })
  }

  #adapt({ mdns }: MdnsService, tag: string): void {
    if (mdns === undefined || this.#adapted.has(mdns)) return
    const six = openIpv6Mdns(this.#own.ways().anySix)
    for (const event of ['packet', 'query', 'response'])
      six.on(event, (...heard: readonly unknown[]) => mdns.emit(event, ...heard))
    this.#adapted.set(mdns, six)
    this.#sift(mdns, tag)
    this.#spread(mdns, six)
    // The service has already queried, by IPv4's default route.
    const ways = this.#own.ways()
    if (ways.four.length > 1 || ways.six.length > 0) mdns.query(questionFor(tag))
  }

  /**
   * In a large cluster everyone hears each newcomer's queries and the many answers, at a millisecond each. So
   * this skips connected peers' answers, and queries that others answer.
   *
   * After a query without any answer, all answer the next one: most members may be at other sites.
   */
  #sift(mdns: MdnsSocket, tag: string): void {
    let isAnswered = false
    let wasAnswered = false
    let askedAt = Number.NEGATIVE_INFINITY
    /** This machine also hears itself. */
    let asker = ''
    for (const read of mdns.listeners('response')) {
      mdns.removeListener('response', read)
      mdns.on('response', (packet, from) => {
        if (from.address !== asker && packet.answers.some(({ name }) => name === tag)) isAnswered = true
        if (!packet.answers.some(({ data }) => this.#listener.isConnected(peerIn(data)))) read(packet, from)
      })
    }
    for (const answer of mdns.listeners('query')) {
      mdns.removeListener('query', answer)
      mdns.on('query', (packet, from) => {
        if (!packet.questions.some(({ name }) => name === tag)) return
        const now = performance.now()
        // Nobody can have answered yet a copy by the other IP version.
        if (now - askedAt >= DUPLICATE_MS) wasAnswered = isAnswered
        askedAt = now
        isAnswered = false
        asker = from.address
        const { peers, members } = this.#listener
        if (!wasAnswered || shouldAnswer(peers(), members(), Math.random())) answer(packet, from)
      })
    }
  }

  /**
   * Answers also to the asker alone: some switches and access points lose multicast groups, and such a
   * machine is heard, but hears nobody.
   */
  #spread(mdns: MdnsSocket, six: MulticastDNS): void {
    let asker: RemoteInfo | null = null
    mdns.on('packet', (_, from) => {
      asker = from
    })
    const query = mdns.query.bind(mdns)
    const respond = mdns.respond.bind(mdns)
    mdns.query = (question) => {
      const ways = this.#own.ways()
      if (ways.four.length === 0) query(question)
      sendFromEach(ways.four, (socket, sent) => socket.query(question, sent))
      // The others may have IPv6 only.
      const isUnheard = this.#pause > FIRST_PAUSE_MS && this.#listener.peers() === 0
      for (const link of isUnheard ? ways.anySix : ways.six) six.query(question, mdnsGroupOn(link))
    }
    mdns.respond = (few) => {
      const answers = withAllAddresses(few, this.#own.addresses())
      const ways = this.#own.ways()
      if (ways.four.length === 0) respond(answers)
      sendFromEach(ways.four, (socket, sent) => socket.respond([...answers], sent))
      for (const link of ways.six) six.respond([...answers], mdnsGroupOn(link))
      // Only in own subnets: the sender's address may be spoofed.
      if (asker === null || !isOnLocalNetwork(asker.address)) return
      if (asker.family === 'IPv6') six.respond([...answers], asker)
      else respond(answers, asker)
    }
  }

  #plan(): void {
    const pause = this.#pause * (0.75 + Math.random() / 2)
    this.#timer = setTimeout(() => {
      // Another node's query did the same job.
      if (performance.now() - this.#askedAt >= this.#pause / 2) {
        this.#service.mdns?.query(questionFor(this.#tag))
      }
      this.#pause = nextPauseMs(this.#pause, this.#listener.peers())
      this.#plan()
    }, pause)
  }
}
