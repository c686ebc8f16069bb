/** Asks each feature whether it objects to a machine leaving the cluster or rebooting. */

import { aborted } from 'node:util'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import type { Disruption, Veto } from '../../core/membership/vetoes.ts'
import { departureRefusal } from '../../core/membership/vetoes.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { ApiIssuer } from '../api/request-schemas.ts'
import { DrainError } from '../distribution/node-drainer.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import type { Feature } from './feature.ts'

/** The timeout for checking whether a machine may leave the cluster. It is half of the API client's command timeout. */
const DEPARTURE_CHECK_TIMEOUT_MS = 60_000

/**
 * Asks each feature whether it vetoes a machine's removal or reboot. If a feature's check throws or times out, the
 * result is a veto marked `isUnknown`.
 */
async function collectVetoes(
  features: readonly Feature[],
  disruption: Disruption,
  signal: AbortSignal,
): Promise<Veto[]> {
  // `aborted` resolves to the abort event, which must not be mistaken for a veto.
  const whenAborted = aborted(signal, signal).then(() => null)
  const vetoes = features.map(async (feature): Promise<Veto | []> => {
    try {
      const veto = await Promise.race([feature.veto?.(disruption, signal), whenAborted])
      if (!veto) signal.throwIfAborted()
      return veto || []
    } catch (error) {
      return {
        isUnknown: true,
        message: `a safety check failed: ${errorText(error)}`,
        hint: 'run the command again; if the check keeps failing, `muster logs` may show the cause',
      }
    }
  })
  return (await Promise.all(vetoes)).flat()
}

/** Returns why a machine must not leave the cluster, or null if it may. */
export const refusalToLeave = async (
  features: readonly Feature[],
  departure: Disruption,
  allowUnchecked = false,
): Promise<CommandAnswer | null> =>
  departureRefusal(
    await collectVetoes(features, departure, AbortSignal.timeout(DEPARTURE_CHECK_TIMEOUT_MS)),
    allowUnchecked,
  )

/**
 * Checks whether this machine may reboot now.
 * @throws DrainError if a feature vetoes the reboot
 */
export async function requireRebootAllowed(
  features: readonly Feature[],
  node: NodeId,
  signal: AbortSignal,
): Promise<void> {
  const [veto] = await collectVetoes(features, { kind: 'reboot', node }, signal)
  signal.throwIfAborted()
  if (veto !== undefined) throw new DrainError(veto.message, veto.hint)
}

/** Submits a cluster command, after giving the features a chance to wrap it with `aroundCommand`. */
export function sendThroughFeatures(
  features: readonly Feature[],
  driver: Pick<CoreDriver, 'command'>,
  command: Command,
  { allowUnchecked, ...issuer }: ApiIssuer,
): Promise<CommandAnswer> {
  const send = features.reduceRight(
    (next, feature) => (nextCommand: Command) =>
      feature.aroundCommand?.(nextCommand, { ...issuer, allowUnchecked }, next) ?? next(nextCommand),
    (nextCommand: Command) => driver.command(nextCommand, issuer),
  )
  return send(command)
}
