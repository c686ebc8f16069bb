/** Offers to move the volumes off a reachable machine before it is removed or reset. */

import type { Context } from '../../../cli/framework/context.ts'
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { isYes, promptUser } from '../../../cli/terminal/confirm.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../api.ts'
import { followRequest, requireOk } from './follow.ts'

/** Offers to move a machine's volumes. Throws if a move fails, which aborts the machine's removal or reset. */
export async function offerMove(client: DaemonClient, machine: string, context: Context): Promise<void> {
  const reply = await queryDaemon(() => client.routes(VOLUME_ROUTES).localVolumes({ brief: '1' }))
  // Only the offer is omitted. The checks of the departure itself follow.
  if (reply.kind !== 'answered' || !reply.value.ok) return

  // The drain moves a volume that has a standby, together with the other volumes of its pods.
  const claims = reply.value.volumes.flatMap((volume) =>
    volume.machine === machine && volume.isAlive && !volume.failover?.standby ? volume.claim : [],
  )
  if (
    claims.length === 0 ||
    !(await client.status()).nodes.some(({ name, alive }) => alive && name !== machine)
  ) {
    return
  }

  const question = `${machine} has the data of ${joinNames(claims)}.\nMove it to another machine first? Each app is restarted. [y/N]`
  if (!isYes(await promptUser(question, context.io))) return
  const remaining = new Set(claims)
  for (const claim of remaining) {
    const { id, others = [] } = requireOk(
      await client.routes(VOLUME_ROUTES).orderVolume({ kind: 'move', claim }),
    )
    for (const other of others) remaining.delete(other.claim)
    context.printNote((await followRequest(client, claim, id, context)).message)
  }
}
