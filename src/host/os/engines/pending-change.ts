/**
 * Protects an OS change that another program has set to boot next, such as an installed package that awaits a reboot.
 * An upgrade would discard that change or include it, and cancelling the upgrade would discard it.
 */
import type { Shell } from '../shell.ts'
import { SlotError } from '../slot-engine.ts'
import type { SlotTool } from './tool.ts'

/** The marker file that names the slot which muster itself has selected in this boot. */
const SELECTION_MARKER = 'own-next-boot'
/** The marker's content while the update tool runs. It stays if the daemon is killed meanwhile. */
const IN_PROGRESS = 'in progress'

export interface PendingChange {
  readonly slot: string
  /** What the update tool calls a slot, such as `snapshot`. */
  readonly noun: string
  readonly discardCommand: string
}

/** @throws SlotError unless muster has made the change itself */
export async function refusePendingChange(
  shell: Shell,
  { slot, noun, discardCommand }: PendingChange,
): Promise<void> {
  const recordedSelection = await shell.readMarker(SELECTION_MARKER)
  if (recordedSelection === slot || recordedSelection === IN_PROGRESS) return

  throw new SlotError(
    'MUSTER_E_SLOT_LATER',
    `the ${noun} ${slot} is waiting for a reboot, and an upgrade could lose its changes`,
    `reboot this machine to apply the ${noun}, or discard it with \`${discardCommand}\``,
  )
}

/** Runs an action that may select another slot for the next boot, and records that selection as muster's own. */
export async function selectingNextBoot<T>(
  shell: Shell,
  tool: Pick<SlotTool, 'observe'>,
  action: () => Promise<T>,
): Promise<T> {
  const slotBefore = (await tool.observe()).next.slot
  const recordedSelection = (await shell.readMarker(SELECTION_MARKER)) ?? ''

  await shell.writeMarker(SELECTION_MARKER, IN_PROGRESS)
  try {
    return await action()
  } finally {
    const slotAfter = (await tool.observe()).next.slot
    // If the action left the next boot unchanged, keep the earlier record: another program may have selected that slot.
    await shell.writeMarker(
      SELECTION_MARKER,
      slotAfter === slotBefore && recordedSelection !== IN_PROGRESS ? recordedSelection : (slotAfter ?? ''),
    )
  }
}
