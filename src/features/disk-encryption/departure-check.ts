/**
 * Warns if removing machines would leave other members' encrypted disks without an unlock server. The check also runs
 * on machines whose own disk is not encrypted.
 */

import type { NodeId } from '../../core/base/ids.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { isUnsupportedCall } from '../../host/net/rpc/dedicated.ts'
import { type DiskState, departureWarnings } from './core/lock-out.ts'
import { DISK_STATE_CALL } from './disk-requests.ts'

/**
 * How long to wait for a member to report its disk encryption state. The timeout is short, because revoking a stolen
 * machine waits for these reports.
 */
const RESPONSE_TIMEOUT_MS = 5_000

/** Returns the warnings to show before the members in `leaving`, given by ID or name, leave the cluster. */
export async function checkDeparture(
  leaving: readonly string[],
  localDisk: DiskState,
  { self, driver, members, send }: FeatureContext,
): Promise<string[]> {
  const plan = driver.plan()
  if (plan === null) return []

  const { act: lock } = plan
  const beingRemoved = lock?.kind === 'remove' && lock.why !== 'demoted' ? lock.node : null
  const remaining = members()
    .filter(({ id, name }) => id !== beingRemoved && !leaving.includes(id) && !leaving.includes(name))
    .map(async ({ id, name, alive }) => {
      if (id === self) return { id, name, disk: localDisk }
      return { id, name, disk: alive ? await queryDiskState(send, id) : ('unknown' as const) }
    })
  return departureWarnings(await Promise.all(remaining), localDisk)
}

async function queryDiskState(send: FeatureContext['send'], peer: NodeId): Promise<DiskState> {
  try {
    const { report } = await send(
      peer,
      DISK_STATE_CALL,
      { withKeys: false },
      AbortSignal.timeout(RESPONSE_TIMEOUT_MS),
    )
    return report ?? 'unknown'
  } catch (error) {
    return isUnsupportedCall(error) ? 'unencrypted' : 'unknown'
  }
}
