/**
 * Reaches a cluster from outside, by HTTPS to whichever member answers first. Both sides prove their keys
 * (certificate.ts), and unknown machines get no request.
 */
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { isIP } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, createSecureContext, type SecureContext, type TLSSocket } from 'node:tls'
import { errorText } from '../../../core/base/error-text.ts'
import type { NodeId } from '../../../core/base/ids.ts'
import { RateLimit } from '../../base/rate-limit.ts'
import { turnsFor } from '../../base/turns.ts'
import { peerIdOf } from '../../state/identity/peer-id.ts'
import type { ApiRequest, DaemonTransport } from '../client.ts'
import { DaemonApiError, NoDaemonError } from '../errors.ts'
import type { KeyCredentials } from './certificate.ts'
import { sharedLookup } from './shared-lookup.ts'

export interface MemberAddress {
  readonly host: string
  readonly port: number
  /** The cluster's shared address, by its status. */
  readonly isShared?: true
}

export interface ClusterAccess {
  readonly name: string
  addresses(): readonly MemberAddress[]
  readonly credentials: Promise<KeyCredentials>
  isMember(id: NodeId): boolean
  /** Also true if unknown. */
  isServer(id: NodeId): boolean
  reached(address: MemberAddress, id: NodeId): void
}

/** For an address that swallows packets. */
const CONNECT_MS = 5_000
/** It may be busy starting, and waits as long. */
const HANDSHAKE_MS = 15_000
const STAGGER_MS = 400
/** The member does not know the key, or not yet. */
const UNKNOWN_KEY = 401
/** A member accepts more from one address before their keys are proved. */
const CONNECTING_MAX = 16
/** A member accepts few more from one address, and twice the burst, for two commands. */
const CONNECTIONS_PER_SECOND = 30
const CONNECTIONS_BURST = 128
/** With five servers behind a load balancer, one of a hundred commands still misses its member. */
const TRIES_FOR_ONE = 20

interface BoundMember {
  readonly id: NodeId
  /** A load balancer or DNS name may lead to others, too. */
  readonly address: string
}

export function overHttps(site: ClusterAccess): DaemonTransport {
  let bound: BoundMember | null = null
  const inTurn = turnsFor(CONNECTING_MAX)
  const pace = new RateLimit(CONNECTIONS_PER_SECOND, CONNECTIONS_BURST, performance.now())
  return {
    async open(request, signal) {
      const wanted: WantedMember = {
        bound,
        whyNot: (id) =>
          request.route.needsServer && !site.isServer(id)
            ? 'is an agent, and only servers can answer this'
            : null,
      }
      let left = site.addresses()
      let refused: IncomingMessage | null = null
      for (;;) {
        let reached: ReachedMember
        try {
          const addresses = left
          reached = await inTurn(async () => {
            const early = pace.spend(1, performance.now())
            if (early > 0) await sleep(early, undefined, { signal })
            return await reach(site, addresses, wanted, signal)
          })
        } catch (error) {
          if (refused === null) throw error
          return refused
        }
        const { address, id, socket } = reached
        const response = await ask(socket, `${site.name} at ${memberAddressText(address)}`, request, signal)
        if (request.route.isFirstStep && response.statusCode !== UNKNOWN_KEY)
          bound = { id, address: memberAddressText(address) }
        refused?.destroy()
        left = left.filter((other) => other !== address)
        if (response.statusCode !== UNKNOWN_KEY || left.length === 0) return response
        refused = response
      }
    },
  }
}

function ask(
  socket: TLSSocket,
  whom: string,
  { route: { method }, path, body, ...asked }: ApiRequest,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const headers = { host: 'muster', ...asked.headers }
    const request = httpRequest({ createConnection: () => socket, method, path, headers, signal }, resolve)
    request.once('error', (error) => {
      if (error.name === 'AbortError') return reject(error)
      const hint = 'try again; if it was a command, check `muster history` first'
      reject(new NoDaemonError(`${whom} ended the connection`, hint, { cause: error }))
    })
    request.end(body)
  })
}

interface WantedMember {
  readonly bound: BoundMember | null
  whyNot(id: NodeId): string | null
}

interface ReachedMember {
  readonly address: MemberAddress
  readonly id: NodeId
  readonly socket: TLSSocket
}

async function reach(
  site: ClusterAccess,
  addresses: readonly MemberAddress[],
  wanted: WantedMember,
  signal: AbortSignal,
): Promise<ReachedMember> {
  const found = new AbortController()
  const ending = AbortSignal.any([signal, found.signal])
  let before: Promise<unknown> = Promise.resolve()
  const tries = addresses.map((address, index) => {
    const turn = Promise.race([before, sleep(index * STAGGER_MS, undefined, { signal: ending })])
    const attempt = turn.catch(() => undefined).then(() => securedAgain(site, address, wanted, ending))
    before = attempt
    return attempt
  })
  try {
    const reached = await Promise.any(tries)
    site.reached(reached.address, reached.id)
    return reached
  } catch (error) {
    signal.throwIfAborted()
    throw unreached(site, wanted, error instanceof AggregateError ? error.errors : [error])
  } finally {
    found.abort()
  }
}

/** Retries if another member answers at the wanted one's address. */
async function securedAgain(
  site: ClusterAccess,
  address: MemberAddress,
  wanted: WantedMember,
  ending: AbortSignal,
): Promise<ReachedMember> {
  for (let left = wanted.bound?.address === memberAddressText(address) ? TRIES_FOR_ONE : 1; ; left -= 1) {
    try {
      return await secured(site, await site.credentials, address, wanted, ending)
    } catch (error) {
      if (left <= 1 || !(error instanceof AddressError && error.who === 'another')) throw error
    }
  }
}

const BY_NAME = { lookup: sharedLookup(), autoSelectFamily: true }
const contexts = new WeakMap<KeyCredentials, SecureContext>()

/** OpenSSL parses the key once, not for each of a thousand clusters. */
function contextOf(credentials: KeyCredentials): SecureContext {
  const known = contexts.get(credentials) ?? createSecureContext({ ...credentials, minVersion: 'TLSv1.3' })
  contexts.set(credentials, known)
  return known
}

function secured(
  { isMember }: ClusterAccess,
  credentials: KeyCredentials,
  address: MemberAddress,
  { bound, whyNot }: WantedMember,
  ending: AbortSignal,
): Promise<ReachedMember> {
  return new Promise((resolve, reject) => {
    if (ending.aborted) return reject(new AddressError(address, 'was not needed'))
    // No CA signs these certificates: the key decides below.
    const options = { ...address, secureContext: contextOf(credentials), rejectUnauthorized: false } as const
    const socket = connect({ ...options, servername: '', ...BY_NAME })
    const fail = (why: string, who: AddressError['who'] = null): void => {
      ending.removeEventListener('abort', leave)
      socket.destroy()
      reject(new AddressError(address, why, who))
    }
    const leave = (): void => fail('was not needed')
    ending.addEventListener('abort', leave)
    let timer: NodeJS.Timeout | undefined
    const wait = (ms: number): void => {
      clearTimeout(timer)
      timer = setTimeout(() => fail(`does not answer within ${ms / 1_000} s`), ms)
    }
    // Node resolves only a few names at a time, so those of a hundred clusters wait for each other.
    if (isIP(address.host) === 0) socket.once('lookup', () => wait(CONNECT_MS))
    else wait(CONNECT_MS)
    socket.once('connect', () => wait(HANDSHAKE_MS))
    socket.once('close', () => clearTimeout(timer))
    socket.on('error', (error: NodeJS.ErrnoException) => fail(wordsOf(error)))
    socket.once('secureConnect', () => {
      const key = socket.getPeerX509Certificate()?.publicKey
      const id = key === undefined ? null : peerIdOf(key)
      if (id === null) return fail('is not muster: it has another kind of key')
      // Many sites use the same private addresses, so another site's own cluster may answer. That is no
      // attack.
      if (!isMember(id))
        return fail(`answers as ${id}, which is not a known member`, address.isShared ? null : 'stranger')
      if (bound !== null && id !== bound.id) return fail('is not the member that was asked before', 'another')
      const unwanted = whyNot(id)
      if (unwanted !== null) return fail(unwanted)
      clearTimeout(timer)
      ending.removeEventListener('abort', leave)
      socket.setTimeout(0)
      socket.setKeepAlive(true, KEEP_ALIVE_MS)
      resolve({ address, id, socket })
    })
  })
}

/** After a few of these, a cut line is noticed while a log is followed. */
const KEEP_ALIVE_MS = 15_000

class AddressError extends Error {
  readonly address: string
  readonly who: 'stranger' | 'another' | null

  constructor(address: MemberAddress, why: string, who: AddressError['who'] = null) {
    super(`${memberAddressText(address)} ${why}`)
    this.name = 'AddressError'
    this.address = memberAddressText(address)
    this.who = who
  }
}

function wordsOf({ code, message }: NodeJS.ErrnoException): string {
  switch (code) {
    case 'ECONNREFUSED':
      return 'refuses connections: nothing listens there'
    case 'EHOSTUNREACH':
    case 'ENETUNREACH':
      return 'cannot be reached from here'
    case 'ENOTFOUND':
    case 'EAI_AGAIN':
      return 'cannot be resolved'
    case 'ECONNRESET':
      return 'ended the connection'
    default:
      return `failed (${code ?? message})`
  }
}

function unreached({ name }: ClusterAccess, { bound }: WantedMember, faults: readonly unknown[]): Error {
  const texts = faults.map(errorText)
  const isStranger = faults.some((fault) => fault instanceof AddressError && fault.who === 'stranger')
  if (isStranger) {
    return new DaemonApiError(
      'MUSTER_E_STRANGER',
      `${name} was not asked: ${texts.join('; ')}`,
      'somebody may be intercepting the connection. Compare the ID with those of `muster node list --json` on a server; if it is right, run `muster context add` again',
    )
  }
  const shared = faults.find(
    (fault) => fault instanceof AddressError && fault.who === 'another' && fault.address === bound?.address,
  )
  if (shared !== undefined) {
    return new NoDaemonError(
      `the member of ${name} that was asked before does not answer again: ${texts.join('; ')}`,
      'several machines answer at one address, and this command needs the same one for all its steps: run `muster context add` with the address of a single server',
    )
  }
  return new NoDaemonError(
    texts.length === 0 ? `${name} has no address` : `no member of ${name} answers: ${texts.join('; ')}`,
    'check the network on the way (VPN, firewall), and `muster.remote` in the members’ configuration; `muster context add` changes the addresses',
  )
}

export const memberAddressText = ({ host, port }: MemberAddress): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
