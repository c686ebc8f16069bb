/**
 * Refuses an older k3s or k0s before anything is asked or uploaded. The leader checks that too, and knows the
 * versions of all machines.
 */
import { isDeepStrictEqual } from 'node:util'
import type { ClusterSettings } from '../../core/base/settings.ts'
import { downgradeIn } from '../../core/kubernetes/version-change.ts'
import { isStepBack } from '../../core/plan/revisions.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { CliError } from '../framework/errors.ts'

export interface VersionChange {
  /** On the machine that was asked; null also if the program stays the same. */
  readonly running: string | null
  /** For the question. */
  readonly warnings: readonly string[]
}

export async function checkVersionChange(
  { k3s: current }: ClusterSettings,
  { k3s: wanted }: ClusterSettings,
  isAllowed: boolean,
  client: Pick<DaemonClient, 'status'>,
): Promise<VersionChange> {
  const isSame =
    current?.version === wanted?.version && isDeepStrictEqual(current?.artefacts, wanted?.artefacts)
  if (current === null || wanted === null || isSame) return { running: null, warnings: [] }
  const { distribution, rollout } = await client.status()
  const isUnderWay = rollout?.kind === 'distribution' && rollout.state !== 'done'
  // A mistyped version in the first configuration has never run, and is nothing to go back from.
  const hasBegun = distribution.version !== null || distribution.members.length > 0
  const running = [distribution.version, isUnderWay || !hasBegun ? null : current.version].filter(
    (each) => each !== null,
  )
  const newer = running.find((each) => wanted.version !== null && isStepBack(each, wanted.version))
  if (newer !== undefined)
    throw new CliError(
      'MUSTER_E_REFUSED',
      `${wanted.version} is an older minor version than ${newer}: going back takes a snapshot from before`,
      `an older minor version may not read what the newer one wrote: stay with ${newer}, or use a later release`,
    )
  const back = downgradeIn(current, wanted, running)
  if (back !== null && !isAllowed) throw new CliError('MUSTER_E_REFUSED', back.fault, back.hint)
  return { running: distribution.version, warnings: back === null ? [] : [`Mind that ${back.fault}.`] }
}
