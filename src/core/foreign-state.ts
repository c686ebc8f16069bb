/**
 * Checks that the state on disk is safe to use on this machine. If the state was moved, copied or damaged, or does not
 * survive a reboot, the node is blocked until an operator intervenes or the cause goes away.
 */

import { supportsField } from './base/levels.ts'
import { log, persist, type Step } from './base/step.ts'
import { beginReplication } from './consensus/election.ts'
import { blockIfRemoved } from './consensus/removed.ts'
import { beginStaleDiskCheck, STALE_DISK_BLOCK } from './consensus/stale-disk-check.ts'
import { hasStaleDisk } from './consensus/voters.ts'
import type { NodeStart } from './events.ts'
import { pendingRecoveryBlock } from './generations/enter-generation.ts'
import { cloneBlock, isCloneGone } from './gossip/clones.ts'
import {
  type HardwareIds,
  isOtherMachine,
  NO_HARDWARE_IDS,
  renewedHardwareIds,
  sameHardwareIds,
} from './membership/hardware-ids.ts'
import type { Durable, NodeState } from './state.ts'

export function blockIfForeign(step: Step, startInfo: NodeStart): void {
  const { state } = step
  const storedFingerprint = state.durable.fingerprint

  if (startInfo.fallbackBoot?.code === 'boot.recovery') {
    // A machine that booted its recovery OS must never vote, because it would forget its votes at the next reboot.
    state.blocked = { ...startInfo.fallbackBoot, code: 'boot.recovery' }
  } else if (startInfo.damaged !== null) {
    // The state file is damaged, so the node has forgotten its earlier votes and must never vote again (rule 2 of
    // docs/protocol.md).
    state.blocked = { code: 'state.damaged', ...startInfo.damaged }
  } else if (startInfo.ephemeral !== null && !state.settings.allowEphemeral) {
    state.blocked = {
      code: 'state.ephemeral',
      message: `the state directory does not survive a reboot: ${startInfo.ephemeral}`,
      hint: 'put the directory on a persistent disk (--state DIR), or set `muster.allow_ephemeral: true` in a lab',
    }
  } else if (isForeign(state)) {
    state.blocked = {
      code: 'state.other-machine',
      message:
        'the state on this disk belongs to another machine: the hardware IDs or /etc/machine-id have changed',
      hint: 'if this is the same machine, or if the disk was moved, run `muster adopt`; if the disk was copied, run `muster reset`, and this machine becomes a new node',
    }
  } else if (state.durable.consent !== null) {
    state.blocked = pendingRecoveryBlock(state)
  } else if (hasStaleDisk(state)) {
    state.blocked = STALE_DISK_BLOCK
  } else {
    // Keep a stored fingerprint, because a fallback to the previous OS image can bring it back.
    if (storedFingerprint === null && startInfo.fingerprint !== null) {
      persist(step, { fingerprint: startInfo.fingerprint })
    }
    saveHardwareIds(step, renewedHardwareIds(state.storedHardwareIds ?? NO_HARDWARE_IDS, state.hardwareIds))
  }
}

function isForeign({ durable, fingerprint, hardwareIds, storedHardwareIds }: NodeState): boolean {
  const hasNewFingerprint =
    durable.fingerprint !== null && fingerprint !== null && durable.fingerprint !== fingerprint
  return isOtherMachine(storedHardwareIds ?? NO_HARDWARE_IDS, hardwareIds, hasNewFingerprint)
}

function saveHardwareIds({ state, effects }: Step, hardwareIds: HardwareIds): void {
  if (sameHardwareIds(state.storedHardwareIds ?? NO_HARDWARE_IDS, hardwareIds)) return

  state.storedHardwareIds = hardwareIds
  if (!isHardwareInState(state.durable)) effects.push({ kind: 'hardware-ids', hardwareIds })
}

/** Whether to store hardware IDs in the main state file: the format level allows it, or the file already has them. */
const isHardwareInState = ({ hardware, certified: committed }: Durable): boolean =>
  hardware !== undefined || supportsField(committed?.plan, 'state.hardware')

/** Saves this machine's hardware IDs, which reveal a moved disk, unless the format level has no field for them. */
export function storeHardware(step: Step): void {
  const { storedHardwareIds, durable } = step.state
  if (storedHardwareIds !== null && storedHardwareIds !== durable.hardware && isHardwareInState(durable)) {
    persist(step, { hardware: storedHardwareIds })
  }
}

/** Implements `muster adopt`, which binds the state of a moved disk to this machine. */
export function adoptMachine(step: Step): void {
  const { state } = step
  if (state.blocked?.code !== 'state.other-machine') return

  persist(step, { fingerprint: state.fingerprint })
  saveHardwareIds(step, state.hardwareIds)
  log(step, 'info', 'node.adopted')
  resumeNode(step)
}

/** Lets the node take part in the cluster again after a problem with its state is resolved, unless another remains. */
function resumeNode(step: Step): void {
  const { state } = step
  const staleDiskBlock = hasStaleDisk(state) ? STALE_DISK_BLOCK : null
  state.blocked = pendingRecoveryBlock(state) ?? staleDiskBlock ?? cloneBlock(state, step.now)
  blockIfRemoved(step)

  if (state.durable.certified === null) return
  beginStaleDiskCheck(step)
  beginReplication(step, false)
}

export function tickClone(step: Step): void {
  if (!isCloneGone(step.state, step.now)) return
  log(step, 'info', 'node.alone')
  resumeNode(step)
}
