/** Rejects an upgrade that has no image for this machine's architecture, because the rollout would wait forever. */
import { type Command, type CommandAnswer, refusedAnswer } from '../../../core/plan/commands.ts'
import type { StatusNode } from '../../../core/status/status.ts'
import { platformArchitecture } from '../images/oci.ts'

/**
 * Rejects an OS upgrade command that has no image for this machine's CPU architecture. Returns null otherwise.
 * @param self returns this machine's status. The check is skipped if the machine has no OS slots.
 */
export function architectureMismatch(
  command: Command,
  self: () => Pick<StatusNode, 'os'> | undefined,
  localArchitecture = platformArchitecture(),
): CommandAnswer | null {
  if (command.verb !== 'upgrade') return null

  const { images } = command.target
  if (images.some(({ arch }) => arch === null || arch === localArchitecture)) return null

  const hasOsSlots = self()?.os.slot != null
  if (!hasOsSlots) return null

  return refusedAnswer(
    `this machine needs an image for ${localArchitecture}, but the upgrade has images only for ${images.map(({ arch }) => arch).join(', ')}`,
    'specify an image for every architecture in the cluster, all in one command',
  )
}
