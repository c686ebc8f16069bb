/**
 * Restarts k3s or k0s to renew its certificates before they expire, which would take down an unattended cluster.
 *
 * A server first acquires the disruption lock, like `muster run`. An agent restarts at once, because its pods keep
 * running. void-watch.ts handles certificates that are already invalid.
 */
import { X509Certificate } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { DistributionOrder } from '../../../../core/plan/orders.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { ownCommandLine } from '../../../base/own-command-line.ts'
import { runProgram } from '../../../base/run-program.ts'
import { K0S } from '../../k0s/program.ts'
import { K3S } from '../../k3s/program.ts'
import type { ServiceManager } from '../../service/service.ts'
import { isOutsideValidity, readCertificate } from './expiry.ts'

const HOUR_MS = 60 * 60_000
const DAY_MS = 24 * HOUR_MS
/** How long before its certificates expire k3s or k0s is restarted to renew them. Operators get a warning earlier. */
const RENEW_BEFORE_MS = 45 * DAY_MS
/**
 * If its certificates expire within this period, a server restarts to renew them even if etcd briefly loses its quorum,
 * because expired certificates would stop all servers.
 */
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
  /**
   * The certificate that muster last tried to renew by restarting k3s or k0s. Remembering it prevents a restart loop.
   */
  #before: string | null = null

  constructor(options: RenewalOptions) {
    this.#options = options
  }

  /** Checks the certificate hourly until aborted. A random initial delay staggers the machines. */
  async live(signal: AbortSignal): Promise<void> {
    for (let restMs = Math.random() * HOUR_MS; ; restMs = HOUR_MS) {
      await sleep(restMs, null, { signal, ref: false }).catch(() => undefined)
      if (signal.aborted) return
      await this.reconcile().catch((error: unknown) =>
        this.#options.log('warn', 'certificates.not-renewed', { message: String(error) }),
      )
    }
  }

  async reconcile(now = Date.now()): Promise<void> {
    const { manager, dataOf, log, run = runRestart } = this.#options
    const order = this.#options.order()
    // Certificate renewal restarts a systemd or OpenRC service, so skip it if muster runs k3s or k0s directly.
    if (order === null || manager === 'own') return
    if ((order.kind !== 'k3s' && order.kind !== 'k0s') || order.action !== 'run') return
    const { kind, role } = order
    const pem = await readCertificate(dataOf(kind), kind, role)
    if (pem === null || pem === this.#before || isOutsideValidity(pem, now)) return
    const { validTo } = new X509Certificate(pem)
    const restMs = Date.parse(validTo) - now
    if (restMs > RENEW_BEFORE_MS) return
    const service = PROGRAMS[kind].services[role]
    const restart =
      manager === 'systemd' ? ['systemctl', 'restart', service] : ['rc-service', service, 'restart']
    log('info', 'certificates.ending', { service, validTo })
    const isDone = await run(
      role === 'agent' ? restart : this.#withDisruptionLock(restart, restMs <= URGENT_MS),
    )
    if (isDone) this.#before = pem
    log(isDone ? 'info' : 'warn', `certificates.${isDone ? 'renewed' : 'not-renewed'}`, { service })
  }

  #withDisruptionLock(command: readonly string[], isUrgent: boolean): string[] {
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

/**
 * Runs the command that restarts k3s or k0s, and returns whether it succeeded. The command is not killed if muster
 * exits, because an interrupted restart could leave the service stopped.
 */
async function runRestart([program = '', ...command]: readonly string[]): Promise<boolean> {
  return (await runProgram(program, command, { stdio: 'ignore', survivesExit: true })).ok
}
