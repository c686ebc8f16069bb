/** Defines and validates the options of `muster upgrade`. Other rollout commands share some of them. */

import { InvalidArgumentError } from 'commander'
import type { ZodError } from 'zod'
import { DEFAULT_ROLLOUT_POLICY, type RolloutPolicy } from '../../core/plan/os.ts'
import { OS_VERSION_LENGTH_MAX, rolloutPolicySchema } from '../../core/plan/os-schema.ts'
import type { CommandOptions } from '../framework/cluster-command.ts'
import { UsageError } from '../framework/errors.ts'
import { parseDuration } from '../terminal/duration.ts'

export interface UpgradeOptions extends CommandOptions {
  readonly named?: string
  readonly signature?: string[]
  readonly arch?: string[]
  readonly canary: number
  readonly maxUnavailable: number
  readonly healthDeadline: string
  readonly window?: string
  readonly acceptDowntime?: true
  readonly retry?: true
  readonly withConfig?: true
}

/** The options that still matter once an upgrade is planned. */
export type StartOptions = CommandOptions & Pick<UpgradeOptions, 'named' | 'arch' | 'retry'>

export const MAX_UNAVAILABLE_HELP = 'how many agents may be down at the same time'
export const DEADLINE_HELP = 'how long a machine may take to become healthy after booting'
export const RETRY_HELP = 'roll out the image even though it has already failed in this cluster'
export const WINDOW_HELP = 'the maintenance window for reboots, by each machine’s clock, such as 02:00-05:00'

export function parseWholeNumber(text: string): number {
  if (/^[0-9]{1,3}$/.test(text)) return Number(text)
  throw new InvalidArgumentError('the value must be a whole number from 0 to 999')
}

export function parseVersionName(version: string): string {
  if (version.length > 0 && version.length <= OS_VERSION_LENGTH_MAX) return version
  throw new InvalidArgumentError(`the version must have 1 to ${OS_VERSION_LENGTH_MAX} characters`)
}

export function parseRolloutPolicy(options: UpgradeOptions): RolloutPolicy {
  const policy = rolloutPolicySchema.safeParse({
    ...DEFAULT_ROLLOUT_POLICY,
    canary: options.canary,
    maxUnavailable: options.maxUnavailable,
    acceptDowntime: options.acceptDowntime === true,
    healthDeadlineMs: parseDuration(options.healthDeadline),
    window: options.window ?? null,
  })
  if (policy.success) return policy.data
  throw outOfRangeError(policy.error)
}

const FLAG_BY_POLICY_KEY: Readonly<Record<string, string>> = {
  canary: '--canary',
  maxUnavailable: '--max-unavailable',
  healthDeadlineMs: '--health-deadline',
  window: '--window',
}

export function outOfRangeError({ issues: [issue] }: ZodError): UsageError {
  const key = String(issue?.path[0])
  return new UsageError(
    `invalid value for ${FLAG_BY_POLICY_KEY[key] ?? key}: ${issue?.message ?? 'out of range'}`,
    '--canary takes 0 to 64, --max-unavailable 1 to 64, --health-deadline 30s to 24h, and --window a range such as 22:30-05:00',
  )
}
