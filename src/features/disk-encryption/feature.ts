/**
 * Adds disk encryption to the daemon. A machine with an unencrypted disk only checks whether removing a member would
 * leave other machines unable to unlock their disks.
 */

import {
  EXPOSURE_HINT,
  imageExposureError,
  readDiskEncryptionSetting,
  updateUnencryptedCopy,
} from '../../config.ts'
import type { HostProblem } from '../../core/base/problem.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { encryptedDiskPaths, isEncrypted } from '../../host/os/encrypted-layout/paths.ts'
import { SlotError } from '../../host/os/slot-engine.ts'
import { checkDeparture } from './departure-check.ts'
import { EncryptedDisk, rebootVeto } from './encrypted-disk.ts'

const COPY_INTERVAL_MS = 60_000

const NOT_ENCRYPTED_PROBLEM: HostProblem = {
  code: 'disk.not-encrypted',
  message: 'the cloud-config has `disk_encryption`, but this machine was installed without encryption',
  hint: 'to encrypt the disk, move the machine’s volumes away, remove it from the cluster, and reinstall it with `muster image serve --wipe`, which erases the disk',
}

export function diskEncryptionFeature(context: FeatureContext): Feature {
  const { driver, fallbackBoot } = context

  // Skip the management of LUKS key slots if the disk is not encrypted, or if the machine has booted the recovery OS,
  // which does not keep its files across reboots.
  if (!isEncrypted('/') || fallbackBoot?.code === 'boot.recovery') {
    const problems =
      !isEncrypted('/') && readDiskEncryptionSetting('/') !== null ? [NOT_ENCRYPTED_PROBLEM] : []
    return {
      veto: async ({ kind }, signal) =>
        kind === 'reboot' && isEncrypted('/') ? rebootVeto(encryptedDiskPaths('/'), signal) : null,
      checkImage,
      problems: () => problems,
      departureWarnings: (leaving) =>
        checkDeparture(leaving, isEncrypted('/') ? 'unknown' : 'unencrypted', context),
    }
  }

  const disk = new EncryptedDisk({
    ...context,
    paths: encryptedDiskPaths('/'),
    plan: driver.plan,
    tang: () => readDiskEncryptionSetting('/')?.tang ?? null,
  })

  // Periodically copy the network settings from the encrypted /oem to unencrypted storage. At boot, the machine needs
  // the network in order to unlock its disk.
  const copyNetworkSettings = async (): Promise<number> => {
    updateUnencryptedCopy('/')
    return COPY_INTERVAL_MS
  }

  const copyLoop = new ControllerLoop({
    reconcile: copyNetworkSettings,
    onError: () => COPY_INTERVAL_MS,
    isCoalesced: true,
  })
  return {
    veto: ({ kind, node }, signal) =>
      kind === 'reboot' ? rebootVeto(encryptedDiskPaths('/'), signal) : disk.departureVeto(node),
    checkImage,
    async stop() {
      await Promise.allSettled([copyLoop.stop(), copyNetworkSettings()])
      await disk.stop()
    },
    problems: () => disk.problems(),
    peerCalls: disk.peerCalls,
    async aroundCommand(command, _, send) {
      const [node] = driver.targetsOf(command)
      if (node === undefined || command.verb !== 'revoke') return await send(command)
      const answer = await send(command)
      const warning = answer.ok ? disk.afterRevocation(node) : null
      return warning === null ? answer : { ...answer, message: `${answer.message}; ${warning}` }
    },
    departureWarnings: (leaving) => checkDeparture(leaving, disk.report ?? 'unknown', context),
  }
}

/** Throws a SlotError if an OS image would store a private file outside the encrypted partition. */
function checkImage(system: string): void {
  const exposure = isEncrypted('/') ? imageExposureError(system) : null
  if (exposure !== null) throw new SlotError('MUSTER_E_SLOT_IMAGE', exposure, EXPOSURE_HINT)
}
