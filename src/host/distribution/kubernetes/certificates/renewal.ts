/**
 * Restarts k3s or k0s before its certificates expire, which would end an unattended cluster.
 *
 * A server waits for its turn, like `muster run`. An agent need not: its pods run on. Certificates that are
 * invalid already are the business of void-watch.ts.
 */
import { X509Certificate } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { execa } from 'execa'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { DistributionOrder } from '../../../../core/plan/orders.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { ownCommandLine } from '../../../base/own-command-line.ts'
import { K0S } from '../../k0s/program.ts'
import { K3S } from '../../k3s/program.ts'
import type { ServiceManager } from '../../service/service.ts'
import { isVoid, readCertificate } from './expiry.ts'

const HOUR_MS = 60 * 60_000
const DAY_MS = 24 * HOUR_MS
/** People are warned earlier, and can pick the time. By now every release of k3s renews (expiry.ts). */
const RENEWED_MS = 45 * DAY_MS
/** From then on even where too few servers remain: without certificates there would be none. */
const URGENT_MS = 30 * DAY_MS

const PROGRAMS = { k3s: K3S, k0s: K0S } as const

export interface RenewalOptions {
  readonly manager: ServiceManager
  readonly socketPath: string
  order(): DistributionOrder | null
  dataOf(kind: KubernetesKind): string
  readonly log: WriteLog
  readonly run?: (command: readonly string[]) => Promise<boolean>
}

export class CertificateRenewal {
  readonly #options: RenewalOptions
  /** The last restart was for this one. If it is still there, another would not help. */
  #before: string | null = null

  constructor(options: RenewalOptions) {
    this.#options = options
  }

  /** Every hour, on each machine at another minute. */
  async live(signal: AbortSignal): Promise<void> {
    for (let restMs = Math.random() * HOUR_MS; ; restMs = HOUR_MS) {
      await sleep(restMs, null, { signal, ref: false }).catch(() => undefined)
      if (signal.aborted) return
      await this.look().catch((error: unknown) =>
        this.#options.log('warn', 'certificates.not-renewed', { message: String(error) }),
      )
    }
  }

  async look(now = Date.now()): Promise<void> {
    const { manager, dataOf, log, run = carryOut } = this.#options
    const order = this.#options.order()
    // Without a service manager, whoever restarts muster restarts the program.
    if (order === null || manager === 'own') return
    if ((order.kind !== 'k3s' && order.kind !== 'k0s') || order.action !== 'run') return
    const { kind, role } = order
    const pem = await readCertificate(dataOf(kind), kind, role)
    if (pem === null || pem === this.#before || isVoid(pem, now)) return
    const { validTo } = new X509Certificate(pem)
    const restMs = Date.parse(validTo) - now
    if (restMs > RENEWED_MS) return
    const service = PROGRAMS[kind].services[role]
    const restart =
      manager === 'systemd' ? ['systemctl', 'restart', service] : ['rc-service', service, 'restart']
    log('info', 'certificates.ending', { service, validTo })
    const isDone = await run(role === 'agent' ? restart : this.#inTurn(restart, restMs <= URGENT_MS))
    if (isDone) this.#before = pem
    log(isDone ? 'info' : 'warn', `certificates.${isDone ? 'renewed' : 'not-renewed'}`, { service })
  }

  #inTurn(command: readonly string[], isUrgent: boolean): string[] {
    const options = [
      '--socket',
      this.#options.socketPath,
      '--timeout',
      '50m',
      '--why',
      'its certificates expire soon',
    ]
    return [
      ...ownCommandLine(),
      'act',
      'run',
      ...options,
      ...(isUrgent ? ['--accept-downtime'] : []),
      '--',
      ...command,
    ]
  }
}

/** Outlives the daemon, so that a stopped service is also started. */
async function carryOut([program = '', ...command]: readonly string[]): Promise<boolean> {
  const options = { reject: false, cleanup: false, stdio: 'ignore' } as const
  return (await execa(program, command, options)).exitCode === 0
}
