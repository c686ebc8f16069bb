/**
 * Restarts k3s or k0s if its certificates become invalid while it runs. A machine without an RTC battery boots with the
 * time of its last shutdown, so the certificates look valid at startup, and expire when NTP sets the clock.
 *
 * The restart does not take the disruption lock: no client can connect to the server, so it already counts as down.
 */
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { isOutsideValidity, readCertificate } from './expiry.ts'

/**
 * The minimum time between restarts for invalid certificates. Without this pause, an agent would restart in a loop if
 * the server that issues its certificates has a wrong clock.
 */
const RESTART_MIN_INTERVAL_MS = 10 * 60_000

type KindAndRole = Pick<KubernetesSpec, 'kind' | 'role'>

export class InvalidCertificateWatch {
  readonly #dataDirectory: string
  /**
   * A certificate that was already invalid when k3s or k0s started. It is ignored, as another restart would not fix it.
   */
  #invalidAtStart: string | null = null
  #restartedAt = Number.NEGATIVE_INFINITY

  constructor(dataDirectory: string) {
    this.#dataDirectory = dataDirectory
  }

  async recordStart(node: KindAndRole, wallMs = Date.now()): Promise<void> {
    this.#invalidAtStart = await this.#invalidCertificate(node, wallMs)
  }

  async mustRestart(node: KindAndRole, wallMs = Date.now(), now = performance.now()): Promise<boolean> {
    const pem = await this.#invalidCertificate(node, wallMs)
    if (pem === null) this.#invalidAtStart = null
    if (pem === this.#invalidAtStart || now < this.#restartedAt + RESTART_MIN_INTERVAL_MS) return false

    this.#restartedAt = now
    return true
  }

  async #invalidCertificate({ kind, role }: KindAndRole, wallMs: number): Promise<string | null> {
    const pem = await readCertificate(this.#dataDirectory, kind, role)
    return pem !== null && isOutsideValidity(pem, wallMs) ? pem : null
  }
}
