/**
 * Restarts k3s or k0s if its certificates become invalid while it runs. A machine without an RTC battery boots with the
 * time of its last shutdown, so the certificates look valid at startup, and expire when NTP sets the clock.
 *
 * The restart does not take the disruption lock: no client can connect to the server, so it already counts as down.
 */
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { isVoid, readCertificate } from './expiry.ts'

/** The minimum time between restarts. A server with a wrong clock issues invalid certificates at every agent start. */
const PAUSE_MS = 10 * 60_000

type Program = Pick<KubernetesOrder, 'kind' | 'role'>

export class VoidCertificateWatch {
  readonly #data: string
  /** The certificate that was already invalid at the last start. Another restart would not help to renew it. */
  #voidAtStart: string | null = null
  #restartedAt = Number.NEGATIVE_INFINITY

  constructor(dataDirectory: string) {
    this.#data = dataDirectory
  }

  async noteStart(program: Program, wallMs = Date.now()): Promise<void> {
    this.#voidAtStart = await this.#void(program, wallMs)
  }

  async mustRestart(program: Program, wallMs = Date.now(), now = performance.now()): Promise<boolean> {
    const pem = await this.#void(program, wallMs)
    if (pem === null) this.#voidAtStart = null
    if (pem === this.#voidAtStart || now < this.#restartedAt + PAUSE_MS) return false
    this.#restartedAt = now
    return true
  }

  async #void({ kind, role }: Program, wallMs: number): Promise<string | null> {
    const pem = await readCertificate(this.#data, kind, role)
    return pem !== null && isVoid(pem, wallMs) ? pem : null
  }
}
