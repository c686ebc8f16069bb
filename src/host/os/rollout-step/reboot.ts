/** Reboots this machine, through the system's own tool or its service manager. */
import type { WriteLog } from '../../base/log/log.ts'
import { serviceManager } from '../../distribution/service/service.ts'
import { runOrThrow, type Shell } from '../shell.ts'
import { type SlotEngine, SlotError } from '../slot-engine.ts'

/** Requests a reboot. The promise resolves before the machine shuts down. */
export async function rebootMachine(
  engine: Pick<SlotEngine, 'reboot'>,
  shell: Shell,
  root: string,
): Promise<void> {
  if (engine.reboot !== undefined) return await engine.reboot()
  // Systems without systemd (OpenRC, BusyBox, RancherOS) provide the `reboot` command.
  const isSystemd = serviceManager(root) === 'systemd'
  await (isSystemd ? runOrThrow(shell, 'systemctl', ['reboot']) : runOrThrow(shell, 'reboot', []))
}

export interface RebootOptions {
  reboot(): Promise<void>
  readonly log: WriteLog
  readonly shutdownTimeoutMs?: number
}

/** How long a shutdown may take. systemd gives each service 90 s to stop, and some services stop sequentially. */
const SHUTDOWN_TIMEOUT_MS = 5 * 60_000

/** Requests a reboot, and repeats the request if the machine is still running after a timeout. */
export class RebootRequest {
  readonly #options: RebootOptions
  #lastRequest: { readonly attempt: number; readonly at: number; readonly isLate: boolean } | null = null

  constructor(options: RebootOptions) {
    this.#options = options
  }

  /**
   * Requests a reboot. Later calls repeat the request and throw if the machine has not shut down within the timeout.
   * @param isAlreadyRequested whether the system's update tool has already requested the reboot
   */
  async request(attempt: number, isAlreadyRequested: boolean): Promise<void> {
    const { reboot, log, shutdownTimeoutMs = SHUTDOWN_TIMEOUT_MS } = this.#options
    const previousRequest = this.#lastRequest?.attempt === attempt ? this.#lastRequest : null
    if (previousRequest === null || performance.now() - previousRequest.at >= shutdownTimeoutMs) {
      log('info', 'slots.rebooting', { attempt })
      if (!isAlreadyRequested || previousRequest !== null) await reboot()
      this.#lastRequest = { attempt, at: performance.now(), isLate: previousRequest !== null }
    }

    if (this.#lastRequest?.isLate !== true) return
    throw new SlotError(
      'MUSTER_E_SLOT_LATER',
      'this machine was told to reboot, but is still running',
      'run `journalctl -b` on the machine to see which service blocks the shutdown',
    )
  }
}
