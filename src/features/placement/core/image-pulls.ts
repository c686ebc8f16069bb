/**
 * Decides which container images to pre-pull onto machines that an app may fail over to. To pull an image, the leader
 * creates a temporary pod that uses the image but runs nothing. The kubelet then pulls with the app's registry mirrors
 * and pull secrets, and can garbage-collect the image as usual.
 *
 * k3s' own pre-pull feature is not used, because it supports no pull secrets, exempts its images from garbage
 * collection, and pulls them again at each start.
 */
import { listMissingImages, type MissingImage } from '../../../core/status/apps/images.ts'
import type { AppPod, WorkloadIndex } from '../../../core/status/apps/workloads.ts'

export const PULL_POD_NAME = 'muster-image-pull'
/** The timeout for pre-pulling an image. It allows for several gigabytes on a slow uplink. */
export const PULL_TIMEOUT_MS = 60 * 60_000
const RETRY_DELAY_MS = 60 * 60_000
/** How soon a machine that could not take an image is checked again. That check does not contact the registry. */
const RECHECK_DELAY_MS = 60_000

/** The earliest time of the next pull attempt, keyed by machine and image, or by machine for all its images. */
export type TriedPulls = ReadonlyMap<string, number>

type PullAction =
  | { readonly kind: 'none' | 'wait' }
  | { readonly kind: 'begin'; readonly missing: MissingImage }
  | { readonly kind: 'end'; readonly pod: AppPod }

/**
 * Chooses the next action. The cluster pulls one image at a time, so that pulls do not saturate the uplink.
 * @param mayPull false also cancels a running pull
 */
export function nextPull(
  previous: TriedPulls,
  index: WorkloadIndex,
  mayPull: boolean,
  now: number,
): { readonly tried: TriedPulls; readonly action: PullAction } {
  const tried = new Map([...previous].filter(([, retryAt]) => now < retryAt))
  const pod = index.snapshot.placement?.pods.find(
    ({ name, parent }) => name === PULL_POD_NAME && parent === null,
  )
  if (pod !== undefined) {
    const isMachineUnavailable = index.workingNodes.every(({ name }) => name !== pod.machine)
    const isOver = !mayPull || isMachineUnavailable || pod.isTerminated || pod.failure !== null
    return { tried, action: isOver ? { kind: 'end', pod } : { kind: 'wait' } }
  }

  const missing = (mayPull ? index.snapshot.workloads : [])
    .flatMap((app) => listMissingImages(app, index))
    .find(
      (candidate) =>
        candidate.image.policy !== 'Never' &&
        !tried.has(candidate.machine) &&
        !tried.has(imagePullKey(candidate)),
    )
  if (missing === undefined) return { tried, action: { kind: 'none' } }
  return { tried: tried.set(imagePullKey(missing), now + RETRY_DELAY_MS), action: { kind: 'begin', missing } }
}

/** Takes back an attempt for which the machine was not ready, and skips that machine for a short time. */
export function postponePull(previous: TriedPulls, missing: MissingImage, now: number): TriedPulls {
  const tried = new Map(previous)
  tried.delete(imagePullKey(missing))
  return tried.set(missing.machine, now + RECHECK_DELAY_MS)
}

const imagePullKey = ({ machine, image }: MissingImage): string => `${machine} ${image.name}`
