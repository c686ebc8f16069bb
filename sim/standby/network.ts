/** Carries one daemon's RPCs and API requests. A request can take effect long after its caller has given up. */
import { NoResponseError } from '../../src/features/volumes/calls.ts'
import type { Clock } from '../../src/host/base/clock.ts'
import { KubernetesApiError } from '../../src/host/distribution/kubernetes/api-error.ts'
import type { Site, SiteMachine } from './site.ts'

const API_TIMEOUT_MS = 10_000

export interface Endpoint {
  readonly host: SiteMachine
  readonly clock: Clock
}

export class Network<Peer extends Endpoint> {
  readonly #site: Site
  readonly #self: Endpoint
  readonly #peers: ReadonlyMap<SiteMachine, Peer>

  constructor(site: Site, self: Endpoint, peers: ReadonlyMap<SiteMachine, Peer>) {
    this.#site = site
    this.#self = self
    this.#peers = peers
  }

  /** Runs `handle` in the daemon of the machine `name`. Its signal aborts once that daemon learns that the caller is gone. */
  call<T>(
    name: string,
    timeoutMs: number,
    handle: (peer: Peer, signal: AbortSignal) => Promise<T>,
    signal?: AbortSignal,
  ): Promise<T> {
    const { host: from, clock } = this.#self
    const to = this.#site.host(name)
    if (to === undefined) throw new Error(`no machine is called ${name}`)

    const { promise, resolve, reject } = Promise.withResolvers<T>()
    const abandoned = new AbortController()
    let isAnswered = false
    const giveUp = (reason: unknown): void => {
      if (isAnswered) return
      reject(reason)
      this.#transmit(from, to, () => abandoned.abort(reason))
    }
    const answer = (settle: () => void): void =>
      this.#transmit(to, from, () => {
        isAnswered = true
        void clock.sleep(0).then(settle)
      })

    if (signal?.aborted) return Promise.reject(signal.reason)
    signal?.addEventListener('abort', () => giveUp(signal.reason))
    void clock.sleep(timeoutMs).then(() => isAnswered || giveUp(new NoResponseError(name)))

    const peer = this.#peers.get(to)
    this.#transmit(from, to, () => {
      // A connection does not outlive the daemon at its other end.
      if (peer === undefined || this.#peers.get(to) !== peer) {
        return answer(() => reject(new NoResponseError(name)))
      }
      void peer.clock
        .sleep(0)
        .then(() => handle(peer, abandoned.signal))
        .then(
          (result) => answer(() => resolve(result)),
          (error: unknown) => answer(() => reject(error)),
        )
    })
    return promise
  }

  /** Sends a request to this server's own API. */
  async request(method: string, path: string, body: unknown): Promise<string> {
    const site = this.#site
    const { host, clock } = this.#self
    const unreachable = (message: string): Error =>
      new KubernetesApiError('MUSTER_E_KUBERNETES_UNREACHABLE', message, null)
    const isWrite = method !== 'GET'
    if (isWrite && /pairings|persistentvolumes|placement/.test(path)) site.atCriticalStep(host)

    const { epoch } = site
    const apply = (): string => {
      if (!site.servesApi(host) || site.epoch !== epoch) throw unreachable('the API is down')
      return JSON.stringify(this.#handle(method, path, body))
    }

    const delayMs = this.#latencyMs(host, host)
    if (delayMs > API_TIMEOUT_MS) {
      site.after(delayMs, () => void Promise.try(apply).catch(() => undefined))
      await clock.sleep(API_TIMEOUT_MS)
      throw unreachable('the request timed out')
    }

    await clock.sleep(delayMs)
    const response = apply()
    if (site.has(host, 'delay')) await clock.sleep(Math.min(this.#latencyMs(host, host), API_TIMEOUT_MS))
    if (isWrite && this.#isLost(host, host)) throw unreachable('the response was lost')
    return response
  }

  #handle(method: string, path: string, body: unknown): object {
    const site = this.#site
    const response = site.kubernetes.handle(method, path, body)
    const isForced = method === 'DELETE' && Object(body).gracePeriodSeconds === 0
    if (isForced) site.kubernetes.objects.delete(`pods/${path.split('/').at(-1)}`)

    if (method !== 'GET' && /pods|persistentvolumes/.test(path))
      site.log(`${this.#self.host.name} ${method} ${path}`)
    if (method !== 'GET' && Object(response).metadata.name === 'muster-pairings') {
      const pairings = site.pairings.map(
        ({ id, primary, standby, move }) => `${id.slice(0, 4)} ${primary.name}>${standby.name} ${move}`,
      )
      site.log(`${this.#self.host.name} stores the pairings [${pairings.join(', ')}]`)
    }
    return response
  }

  #transmit(from: SiteMachine, to: SiteMachine, deliver: () => void): void {
    const site = this.#site
    if (!site.hasLink(from, to) || (from !== to && this.#isLost(from, to))) return
    site.after(from === to ? 0 : this.#latencyMs(from, to), () => to.isUp && deliver())
  }

  #isLost(from: SiteMachine, to: SiteMachine): boolean {
    const site = this.#site
    return (site.has(from, 'loss') || site.has(to, 'loss')) && site.random.perMille(250)
  }

  #latencyMs(from: SiteMachine, to: SiteMachine): number {
    const site = this.#site
    const isDelayed = (site.has(from, 'delay') || site.has(to, 'delay')) && site.random.perMille(150)
    return site.random.between(1, isDelayed ? site.random.pick([3_000, 12_000, 40_000]) : 20)
  }
}
