/**
 * Restarts k3s or k0s to renew its certificates before they expire, which would take down an unattended cluster.
 *
 * A server first acquires the disruption lock, like `muster run`. An agent restarts at once, because its pods keep
 * running. InvalidCertificateWatch handles certificates that are already invalid.
 */
import { X509Certificate } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { DistributionSpec } from '../../../../core/plan/specs.ts'
import type { WriteLog } from '../../../base/log/log.ts'
import { runProgram } from '../../../base/run-program.ts'
import { selfCommandLine } from '../../../base/self-command-line.ts'
import { K0S } from '../../k0s/binary.ts'
import { K3S } from '../../k3s/binary.ts'
import type { ServiceManager } from '../../service/service.ts'
import { isOutsideValidity, readCertificate } from './expiry.ts'

const HOUR_MS = 60 * 60_000
const DAY_MS = 24 * HOUR_MS
/** How long before its certificates expire k3s or k0s is restarted to renew them. Operators get a warning earlier. */
const RENEWAL_WINDOW_MS = 45 * DAY_MS
/**
 * If its certificates expire within this period, a server restarts to renew them even if etcd briefly loses its quorum,
 * because expired certificates would stop all servers.
 */
const URGENT_RENEWAL_WINDOW_MS = 30 * DAY_MS

const BINARIES = { k3s: K3S, k0s: K0S } as const

export interface RenewalOptions {
  readonly serviceManager: ServiceManager
  readonly socketPath: string
  spec(): DistributionSpec | null
  dataDirectoryOf(kind: KubernetesKind): string
  readonly log: WriteLog
  readonly run?: (command: readonly string[]) => Promise<boolean>
}

export class CertificateRenewal {
  readonly #options: RenewalOptions
  /**
   * The certificate that muster last tried to renew by restarting k3s or k0s. Remembering it prevents a restart loop.
   */
  #lastRenewedPem: string | null = null

  constructor(options: RenewalOptions) {
    this.#options = options
  }

  /** Checks the certificate hourly until aborted. A random initial delay staggers the machines. */
  async runHourly(signal: AbortSignal): Promise<void> {
    for (let delayMs = Math.random() * HOUR_MS; ; delayMs = HOUR_MS) {
      await sleep(delayMs, null, { signal, ref: false }).catch(() => undefined)
      if (signal.aborted) return
      await this.reconcile().catch((error: unknown) =>
        this.#options.log('warn', 'certificates.not-renewed', { message: String(error) }),
      )
    }
  }

  async reconcile(now = Date.now()): Promise<void> {
    const { serviceManager, dataDirectoryOf, log, run = runRestart } = this.#options
    const spec = this.#options.spec()
    // Certificate renewal restarts a systemd or OpenRC service, so skip it if muster runs k3s or k0s directly.
    if (spec === null || serviceManager === 'own') return
    if ((spec.kind !== 'k3s' && spec.kind !== 'k0s') || spec.action !== 'run') return

    const { kind, role } = spec
    const pem = await readCertificate(dataDirectoryOf(kind), kind, role)
    if (pem === null || pem === this.#lastRenewedPem || isOutsideValidity(pem, now)) return

    const { validTo } = new X509Certificate(pem)
    const remainingMs = Date.parse(validTo) - now
    if (remainingMs > RENEWAL_WINDOW_MS) return

    const service = BINARIES[kind].services[role]
    const restartCommand =
      serviceManager === 'systemd' ? ['systemctl', 'restart', service] : ['rc-service', service, 'restart']
    log('info', 'certificates.ending', { service, validTo })

    const isRenewed = await run(
      role === 'agent'
        ? restartCommand
        : this.#withDisruptionLock(restartCommand, remainingMs <= URGENT_RENEWAL_WINDOW_MS),
    )

    if (isRenewed) this.#lastRenewedPem = pem
    log(isRenewed ? 'info' : 'warn', `certificates.${isRenewed ? 'renewed' : 'not-renewed'}`, { service })
  }

  /** Wraps a command in `muster run`, which waits for the disruption lock. */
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
      ...selfCommandLine(),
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
async function runRestart([binary = '', ...args]: readonly string[]): Promise<boolean> {
  return (await runProgram(binary, args, { stdio: 'ignore', survivesExit: true })).ok
}
