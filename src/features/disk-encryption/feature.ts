/** Connects an encrypted disk to the daemon's other parts. An unencrypted machine only checks departures. */
import { EXPOSURE_HINT, encryptionOf, exposureIn, keepClearCopy } from '../../config.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { DaemonContext } from '../../host/daemon/context.ts'
import type { MemberNetwork } from '../../host/net/p2p/connections/connect-soon.ts'
import { diskPlaces, isEncrypted } from '../../host/os/encrypted-layout/paths.ts'
import { SlotError } from '../../host/os/slot-engine.ts'
import type { CoreDriver } from '../../host/state/core-driver.ts'
import type { DiskState } from './core/lock-out.ts'
import { checkDeparture } from './departure-check.ts'
import { EncryptedDisk, refuseRebootIfLocked } from './encrypted-disk.ts'

const COPY_MS = 60_000

const NOT_ENCRYPTED: HostProblem = {
  code: 'disk.not-encrypted',
  severity: 'warning',
  message: 'the cloud-config has `disk_encryption`, but this machine was installed without it',
  hint: 'remove the machine, and install it again with `muster image serve --wipe`',
}

export interface DiskGuard {
  order(command: Command, send: () => Promise<CommandAnswer>): Promise<CommandAnswer>
  refusalToReset(): Promise<CommandAnswer | null>
  departureWarnings(leaving: readonly string[]): Promise<string[]>
}

export function startDiskPart(base: DaemonContext, driver: CoreDriver): DiskGuard {
  const { identity, opened, problems } = base
  let network: MemberNetwork | null = null
  base.network.onOpen(async (joined) => {
    network = joined
  })
  const check = (leaving: readonly string[], ownDisk: DiskState): Promise<string[]> =>
    checkDeparture(leaving, { network, plan: driver.plan(), status: driver.status(), ownDisk })
  // What recovery writes is gone at the next boot.
  if (!isEncrypted('/') || base.standIn?.code === 'boot.recovery') {
    if (!isEncrypted('/') && encryptionOf('/') !== null) problems.push(() => [NOT_ENCRYPTED])
    return {
      order: (_, send) => send(),
      refusalToReset: async () => null,
      departureWarnings: (leaving) => check(leaving, isEncrypted('/') ? 'unknown' : 'unencrypted'),
    }
  }
  const disk = new EncryptedDisk({
    places: diskPlaces('/'),
    self: identity.id,
    plan: driver.plan,
    isMember: driver.isMember,
    status: driver.status,
    tang: () => encryptionOf('/')?.tang ?? null,
    log: base.log.write,
  })
  opened.defer(() => disk.stop())
  problems.push(() => disk.problems())
  base.network.onOpen((joined) => disk.join(joined))
  // People edit the network in /oem, and reboot.
  const copy = async (): Promise<number> => {
    keepClearCopy('/')
    return COPY_MS
  }
  const copying = new ControllerLoop({ reconcile: copy, onError: () => COPY_MS, isCoalesced: true })
  opened.defer(async () => void (await Promise.allSettled([copying.stop(), copy()])))
  return {
    async order(command, send) {
      const [node] = driver.targetsOf(command)
      if (node === undefined) return await send()
      const refusal =
        command.verb === 'remove' || command.verb === 'replace' ? await disk.refusalToLose(node) : null
      const answer = refusal ?? (await send())
      const remark = answer.ok && command.verb === 'revoke' ? disk.afterRevocation(node) : null
      return remark === null ? answer : { ...answer, message: `${answer.message}; ${remark}` }
    },
    refusalToReset: () => disk.refusalToLose(identity.id),
    departureWarnings: (leaving) => check(leaving, disk.report ?? 'unknown'),
  }
}

/** @throws DrainError */
export async function beforeReboot(signal: AbortSignal): Promise<void> {
  if (isEncrypted('/')) await refuseRebootIfLocked(diskPlaces('/'), signal)
}

/** @throws SlotError */
export function beforeStaging(system: string): void {
  const exposure = isEncrypted('/') ? exposureIn(system) : null
  if (exposure !== null) throw new SlotError('MUSTER_E_SLOT_IMAGE', exposure, EXPOSURE_HINT)
}
