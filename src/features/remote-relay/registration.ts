/** Keeps this server registered at one rendezvous, and hands relayed connections to the remote API. */
import { addAbortListener, setMaxListeners } from 'node:events'
import { isDeepStrictEqual } from 'node:util'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { KeyCredentials } from '../../host/api/remote/certificate.ts'
import { type RemoteApi, startRemoteApi } from '../../host/api/remote/https-server.ts'
import {
  type Announcement,
  answerSchema,
  dialRendezvous,
  HEARTBEAT_TIMEOUT_MS,
  RELAY_HEARTBEAT_INTERVAL_MS,
  RelayLimitError,
  type RendezvousAddress,
  readMessage,
  sendMessage,
} from '../../host/api/remote/relay-protocol.ts'
import { deriveSiteId, signSiteProof } from '../../host/api/remote/site-key.ts'
import { stackOf } from '../../host/base/as-error.ts'
import { formatHostPort } from '../../host/base/host-port.ts'
import { createPeerLimits, KeyedRateLimits } from '../../host/base/rate-limit.ts'
import { coalescedSleep, pollEvery } from '../../host/base/shared-timer.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'

const POLL_INTERVAL_MS = 1_000
const RETRY_BACKOFF_MIN_MS = 500
const RETRY_BACKOFF_MAX_MS = 8_000
/** The grace period before a failure is reported, to ignore restarts and brief uplink outages. */
const REPORT_AFTER_MS = 15_000
/** The limits on the connections that a rendezvous can make this server open: per key, and in progress. */
const DIALS_PER_SECOND = 32
const DIALS_BURST = 256
const CONCURRENT_DIALS_MAX = 128

type Context = Pick<FeatureContext, 'self' | 'view' | 'token' | 'members' | 'clock' | 'log'>

export class Registration {
  readonly #address: RendezvousAddress
  readonly #credentials: KeyCredentials
  readonly #context: Context
  /** A separate HTTPS server for this rendezvous, so that a flood through it cannot block other connections. */
  readonly #api: RemoteApi
  readonly #stopping = new AbortController()
  readonly #dialRates = new KeyedRateLimits(DIALS_PER_SECOND, DIALS_BURST)
  #activeDials = 0
  #failure: { readonly since: number; readonly why: string } | null = null

  constructor(address: RendezvousAddress, credentials: KeyCredentials, context: Context) {
    const { view, log } = context
    this.#address = address
    this.#credentials = credentials
    this.#context = context

    const onFailure = (error: unknown): void => log('error', 'api.failed', { message: stackOf(error) })
    this.#api = startRemoteApi({ view, log, onFailure, credentials, port: 0, listen: [] })
    setMaxListeners(0, this.#stopping.signal)
    void this.#run(this.#stopping.signal)
  }

  problems(): HostProblem[] {
    if (this.#failure === null || this.#context.clock.monotonic() - this.#failure.since < REPORT_AFTER_MS) {
      return []
    }
    return [
      {
        code: 'remote.rendezvous',
        message: `operators cannot reach this machine through the rendezvous: ${formatHostPort(this.#address)} ${this.#failure.why}`,
        hint: 'check that `muster rendezvous` runs there, and that this machine may connect to its port. If the message names a limit, raise that option of the rendezvous',
      },
    ]
  }

  async stop(): Promise<void> {
    this.#stopping.abort()
    await this.#api.close()
  }

  /** Servers register at the rendezvous. So do machines that have no cluster yet, so that they do not seem offline. */
  #shouldRegister(): boolean {
    const members = this.#context.members()
    return (
      members.length === 0 || members.some(({ id, role }) => id === this.#context.self && role === 'server')
    )
  }

  #authorizedKeys(): NodeId[] | null {
    const settings = this.#context.view.settings()?.settings
    return settings === undefined ? null : [...settings.operators, ...(settings.readers ?? [])]
  }

  #announcement(): Announcement {
    const { self, token } = this.#context
    const { psk, formerKeys: former = [] } = token.keys()
    const sites = new Map([psk, ...former.map((key) => key.psk)].map((key) => [deriveSiteId(key), key]))
    return {
      keys: this.#authorizedKeys(),
      sites: [...sites].map(([site, key]) => ({ site, proof: signSiteProof(key, self) })),
    }
  }

  async #run(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#context
    while (!signal.aborted) {
      if (!this.#shouldRegister()) {
        this.#failure = null
        await coalescedSleep(POLL_INTERVAL_MS, signal)
        continue
      }

      const reason = await this.#stayRegistered(signal).catch(errorText)
      if (signal.aborted || !this.#shouldRegister()) continue
      if (this.#failure === null) {
        log('warn', 'remote.unregistered', { rendezvous: formatHostPort(this.#address), why: reason })
      }

      this.#failure = { since: this.#failure?.since ?? clock.monotonic(), why: reason }
      const pauseMs = Math.min(
        RETRY_BACKOFF_MIN_MS + clock.monotonic() - this.#failure.since,
        RETRY_BACKOFF_MAX_MS,
      )
      await clock.sleep(pauseMs * (0.5 + Math.random() / 2), signal).catch(() => undefined)
    }
  }

  async #stayRegistered(signal: AbortSignal): Promise<never> {
    const request = { kind: 'register', announcement: this.#announcement() } as const
    let announced = this.#announcedState()
    const socket = await dialRendezvous(this.#address, this.#credentials, request, signal)
    using cleanup = new DisposableStack()
    cleanup.defer(() => socket.destroy())
    cleanup.use(addAbortListener(signal, () => socket.destroy()))

    const update = (): void => {
      const state = this.#announcedState()
      if (!this.#shouldRegister()) {
        socket.end()
      } else if (state.token !== announced.token || !isDeepStrictEqual(state.keys, announced.keys)) {
        sendMessage(socket, { announcement: this.#announcement() })
      }
      announced = state
    }

    cleanup.defer(pollEvery(POLL_INTERVAL_MS, update))
    // Also update the rendezvous whenever the plan changes, so that a newly authorized key works immediately.
    cleanup.defer(
      this.#context.view.subscribe(({ event }) => event === 'plan.certified' && setImmediate(update)),
    )
    cleanup.defer(pollEvery(RELAY_HEARTBEAT_INTERVAL_MS, () => sendMessage(socket, {})))

    const { clock } = this.#context
    const { messages } = createPeerLimits(clock.monotonic())
    for (let isFirst = true; messages.take(1, clock.monotonic()); isFirst = false) {
      const message = await readMessage(socket, answerSchema, HEARTBEAT_TIMEOUT_MS)
      if (message.kind === 'limit') throw new RelayLimitError(message.limit)
      if (isFirst) {
        this.#context.log('info', 'remote.registered', { rendezvous: formatHostPort(this.#address) })
      }
      this.#failure = null
      if (message.kind === 'incoming') void this.#accept(message.ticket, message.key)
    }
    throw new Error('sends too many messages')
  }

  /** Returns the keys and token that this server announces, so that changes can be detected without signing. */
  #announcedState() {
    return { keys: this.#authorizedKeys(), token: this.#context.token.newestKnown() }
  }

  /**
   * Opens the connection for a client that waits at the rendezvous. The untrusted rendezvous reports the client's
   * `key`, so that value is used only for rate limiting. The client is authenticated later, in its TLS handshake.
   */
  async #accept(ticket: string, key: NodeId): Promise<void> {
    const rateLimitKey = this.#authorizedKeys()?.includes(key) ? key : 'unknown'
    if (
      this.#activeDials >= CONCURRENT_DIALS_MAX ||
      !this.#dialRates.take(rateLimitKey, this.#context.clock.monotonic())
    ) {
      return
    }

    this.#activeDials += 1
    const request = { kind: 'accept', ticket } as const
    const socket = await dialRendezvous(
      this.#address,
      this.#credentials,
      request,
      this.#stopping.signal,
    ).catch(() => null)
    this.#activeDials -= 1
    if (socket !== null) this.#api.accept(socket, rateLimitKey)
  }
}
