/**
 * Restarts k3s or k0s whose certificates have become invalid while it runs. A machine without a clock battery starts
 * with the time of its last shutdown, so the program keeps its certificates, and then a time server adds a year.
 *
 * This needs no turn: no client gets into such a server, and nobody could tell that it is healthy.
 */
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { isVoid, readCertificate } from './expiry.ts'

/** A server with a wrong clock gives an agent another void certificate at each start. */
const PAUSE_MS = 10 * 60_000

type Program = Pick<KubernetesOrder, 'kind' | 'role'>

export class VoidCertificateWatch {
  readonly #data: string
  /** The start is about to renew this one, or could not. */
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
