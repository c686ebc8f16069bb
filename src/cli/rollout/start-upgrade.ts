/** Starts an OS upgrade or its dry run, and waits for the rollout. */

import { answerRepeatedUpgrade } from '../../core/os/repeated-upgrade.ts'
import { isImageOf, type OsRelease, type RolloutPolicy, takesSnapshot } from '../../core/plan/os.ts'
import { rolloutOutcome, runsImage } from '../../core/status/rollout-outcome.ts'
import { countDone, osRolloutOf } from '../../core/status/status.ts'
import { confirmAndSend, sendCommand } from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { isOutdated, refusedError } from '../framework/outdated.ts'
import type { PlannedUpgrade } from './plan-upgrade.ts'
import type { StartOptions } from './upgrade-options.ts'
import { type WaitOptions, waitUntilDone } from './wait.ts'

interface UpgradeResult {
  readonly message: string
  readonly changed: boolean
}

/**
 * Starts the rollout of a resolved target, unless it is already under way or done. The leader refuses the command if
 * another OS rollout has started since the upgrade was planned.
 */
export async function startUpgrade(
  planned: PlannedUpgrade,
  question: string | null,
  options: StartOptions,
  context: Context,
): Promise<UpgradeResult> {
  const { target, latestRollout } = planned
  const basis = { osRollout: latestRollout?.number ?? 0 }

  try {
    return (
      (await checkRepeatedUpgrade(planned, options, context)) ?? {
        message: await confirmAndSend(
          { verb: 'upgrade', target, policy: await policyToSend(planned, options, context) },
          question,
          { ...options, basis },
          context,
        ),
        changed: true,
      }
    )
  } catch (error) {
    // Somebody else may have just started the same upgrade.
    const repeatResult = isOutdated(error) ? await checkRepeatedUpgrade(planned, options, context) : null
    if (repeatResult === null) throw error
    return repeatResult
  }
}

async function policyToSend(
  { policy }: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<RolloutPolicy> {
  const { distribution } = await context.connect(options).status()
  return { ...policy, snapshot: takesSnapshot(distribution) }
}

/** Returns a result if this upgrade is already under way or done, and throws if its image has failed before. */
async function checkRepeatedUpgrade(
  planned: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<UpgradeResult | null> {
  if (runsImage(await context.connect(options).status(), planned.target)) {
    return { message: 'the machines run this image already: nothing to change', changed: false }
  }

  const pastUpgrades = await context.connect(options).pastUpgrades()
  const answer = answerRepeatedUpgrade(pastUpgrades, planned, options.retry === true)
  const { order, target } = planned
  if (answer?.ok === false) throw refusedError(answer, { order, target, needsRetry: answer.needsRetry })
  return answer && { message: answer.message, changed: false }
}

/** Stands for an image that is not built yet, in requests that do not inspect the image. */
export const PLACEHOLDER_IMAGE: OsRelease = {
  version: null,
  images: [{ digest: 'to be made', arch: null, size: null, source: null, signature: null }],
}

/** Asks the leader for a dry run of the upgrade. Returns the leader's message, or throws if the upgrade is rejected. */
export async function dryRunUpgrade(
  planned: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<UpgradeResult> {
  const { order, target, latestRollout } = planned
  const isResolved = target.images.length > 0
  const repeatResult = isResolved ? await checkRepeatedUpgrade(planned, options, context) : null
  if (repeatResult !== null) return repeatResult

  const dryRunCommand = {
    verb: 'upgrade',
    target: isResolved ? target : PLACEHOLDER_IMAGE,
    policy: await policyToSend(planned, options, context),
    dryRun: true,
  } as const
  const answer = await sendCommand(dryRunCommand, options, context)
  if (answer.ok) return { message: answer.message, changed: true }

  // Only the image's digest tells whether the blocking rollout is this same upgrade.
  if (!isResolved && answer.later && latestRollout?.nodes.some(({ state }) => state === 'changing')) {
    return { message: `the rollout of ${latestRollout.target} is under way`, changed: false }
  }
  throw refusedError(answer, { order, target })
}

export async function waitUntilUpgraded(
  { target, latestRollout }: PlannedUpgrade,
  hasStarted: boolean,
  options: WaitOptions,
  context: Context,
): Promise<void> {
  await waitUntilDone(
    (status) => {
      const rollout = osRolloutOf(status)
      if (hasStarted && (rollout?.number ?? 0) <= (latestRollout?.number ?? 0)) {
        return { state: 'running', text: 'the rollout has not reached this member' }
      }
      if (runsImage(status, target)) return { state: 'done', text: '' }
      const outcome = rolloutOutcome(status, 'os')
      // A machine that has just booted may not have reported its image yet.
      const isPending =
        rollout?.isBack === false &&
        countDone(rollout).all > 0 &&
        (rollout.digests?.every((digest) => isImageOf(target, digest)) ?? true)
      return outcome.state === 'done'
        ? {
            state: isPending ? 'running' : 'stopped',
            text: 'the rollout has ended, but not all machines report this image',
          }
        : outcome
    },
    options,
    context,
  )
}
