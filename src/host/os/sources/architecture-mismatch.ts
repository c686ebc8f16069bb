/** Rejects an upgrade that has no image for this machine's architecture, because the rollout would wait forever. */
import { type Command, type CommandAnswer, no } from '../../../core/plan/commands.ts'
import type { StatusNode } from '../../../core/status/status.ts'
import { platformArchitecture } from '../images/oci.ts'

/** @param self this machine's status. The check is skipped if the machine has no OS slots. */
export function architectureMismatch(
  command: Command,
  self: Pick<StatusNode, 'os'> | undefined,
  here = platformArchitecture(),
): CommandAnswer | null {
  if (command.verb !== 'upgrade' || (self?.os.slot ?? null) === null) return null
  const { images } = command.target
  if (images.some(({ arch }) => arch === null || arch === here)) return null
  return no(
    `there is no image for ${here}, which this machine needs, only for ${images.map(({ arch }) => arch).join(', ')}`,
    'specify an image for every architecture in the cluster, all in one command',
  )
}
