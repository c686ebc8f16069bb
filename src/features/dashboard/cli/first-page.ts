/** Does `muster dashboard` begin with the list of clusters? */
import type { DaemonClient } from '../../../host/api/client.ts'

/** @param current of `muster context use` */
export async function showsClusterList(
  known: number,
  current: string | null,
  here: () => Pick<DaemonClient, 'status'>,
): Promise<boolean> {
  if (current !== null) return known > 1
  if (known === 0) return false
  // On a member every verb asks its own cluster.
  return await here()
    .status()
    .then(
      () => false,
      () => true,
    )
}
