/** Recognises an upgrade to an OS image that is being rolled out, or that has already failed in this cluster. */
import * as z from 'zod'
import { encode, sameBytes } from '../base/codec.ts'
import type { ImageUpgrade } from '../plan/changes/os.ts'
import { acceptedAnswer, type CommandAnswer, refusedAnswer } from '../plan/commands.ts'
import { isImageOf, type OsRollout } from '../plan/os.ts'
import { osReleaseSchema, rolloutPolicySchema } from '../plan/os-schema.ts'
import type { StatusRollout } from '../status/status.ts'

export const FAILED_IMAGES_MAX = 64

/** Why a server has not started its rollout step. Such a failure says nothing about the image. */
export const NO_BACKUP_REASON = 'the datastore could not be backed up first'

export const failedImageSchema = z.object({ digest: z.string().max(256), reason: z.string().max(512) })
export type FailedImage = z.infer<typeof failedImageSchema>

export const pastUpgradesSchema = z.object({
  /** The upgrade that is running or paused. `isChanging` means that a machine is in its rollout step. */
  underWay: z
    .object({
      target: osReleaseSchema,
      policy: rolloutPolicySchema,
      isPaused: z.boolean(),
      isChanging: z.boolean(),
    })
    .nullable(),
  failed: z.array(failedImageSchema),
})
export type PastUpgrades = z.infer<typeof pastUpgradesSchema>

/** Adds the images of the latest rollout if a machine has failed, and removes them once every machine runs them. */
export function failedImagesAfter(
  failedImages: readonly FailedImage[],
  os: OsRollout | null,
  isDone: () => boolean,
): FailedImage[] {
  if (os === null || os.isBack) return [...failedImages]

  const otherImages = failedImages.filter(({ digest }) => !isImageOf(os.target, digest))
  const reason = os.failed.findLast((failure) => !failure.reason.includes(NO_BACKUP_REASON))?.reason
  if (reason === undefined) {
    return otherImages.length < failedImages.length && isDone() ? otherImages : [...failedImages]
  }
  return [...otherImages, ...os.target.images.map(({ digest }) => ({ digest, reason }))].slice(
    -FAILED_IMAGES_MAX,
  )
}

export function upgradeUnderWay(
  os: OsRollout | null,
  rollout: StatusRollout | null,
): PastUpgrades['underWay'] {
  if (os === null || os.isBack || (rollout?.state !== 'running' && rollout?.state !== 'paused')) return null

  const isChanging = rollout.nodes.some(({ state }) => state === 'changing')
  return { target: os.target, policy: os.policy, isPaused: rollout.state === 'paused', isChanging }
}

/** Returns the answer to a repeated upgrade, or null if the upgrade should start. */
export function answerRepeatedUpgrade(
  { underWay, failed }: PastUpgrades,
  { target, policy }: ImageUpgrade,
  isRetry: boolean,
): (CommandAnswer & { readonly needsRetry?: true }) | null {
  if (underWay !== null && target.images.every(({ digest }) => isImageOf(underWay.target, digest))) {
    const summary = `the upgrade to ${underWay.target.version ?? 'this image'} is already under way`
    // The snapshot is not an option that the user chooses, so it does not make this a different upgrade.
    const options = { ...policy, snapshot: underWay.policy.snapshot }
    if (sameBytes(encode([target.images, options]), encode([underWay.target.images, underWay.policy]))) {
      return underWay.isPaused
        ? refusedAnswer(`${summary}, but paused`, '`muster rollout resume --os` continues it')
        : acceptedAnswer(`${summary}: see \`muster rollout status\``)
    }

    // Between two machines, a corrected URL or other options replace the rollout.
    return underWay.isChanging
      ? refusedAnswer(
          `${summary}, with other options`,
          'change its options with `muster rollout limit --os`, or wait until it is done',
        )
      : null
  }

  const refusal = isRetry ? null : failedImageError(failed, target, 'add --retry')
  return refusal && { ...refusal, needsRetry: true }
}

/** Refuses an image that has failed before. `howToRetry` completes the hint. */
export function failedImageError(
  failed: readonly FailedImage[],
  target: ImageUpgrade['target'],
  howToRetry: string,
): CommandAnswer | null {
  const failure = failed.find(({ digest }) => isImageOf(target, digest))
  return failure === undefined ? null : refusedAnswer(failedImageText(failure), retryHint(howToRetry))
}

export const failedImageText = ({ reason }: FailedImage): string =>
  `this image has already failed in this cluster, on ${reason}`

export const retryHint = (howToRetry: string): string =>
  `use a corrected image. If the image was not the cause, ${howToRetry}`
