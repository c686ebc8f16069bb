/**
 * The leader has the images of apps that may move pulled beforehand, by a pod that starts no program. So the kubelet
 * pulls as it would for the app, with its mirrors and its pull secrets, and deletes the image again if the disk fills.
 *
 * k3s' own lists of images would not do: they know no pull secrets, pin their images, and are pulled at each start.
 */
import { type MissingImage, missingImagesOf } from '../../../core/status/apps/images.ts'
import type { AppPod, WorkloadIndex } from '../../../core/status/apps/workloads.ts'
import type { MachineHealth } from '../../../core/status/health.ts'

export const PULL_POD = 'muster-image-pull'
/** For some gigabytes on a slow line. */
export const PULL_MS = 60 * 60_000
const RETRY_MS = 60 * 60_000
/** The kubelet deletes unused images from 85 % on. */
const DISK_USED_MAX = 0.7

/** By machine and image: when it was tried last. */
export type TriedPulls = ReadonlyMap<string, number>

export type PullAction =
  | { readonly kind: 'none' | 'wait' }
  | { readonly kind: 'begin'; readonly missing: MissingImage }
  | { readonly kind: 'end'; readonly pod: AppPod }

/**
 * One image of the cluster is pulled at a time, which leaves the line to the shop.
 * @param mayPull false ends a pull that is under way
 */
export function nextPull(
  before: TriedPulls,
  index: WorkloadIndex,
  mayPull: boolean,
  now: number,
): { readonly tried: TriedPulls; readonly action: PullAction } {
  const tried = new Map([...before].filter(([, at]) => now - at < RETRY_MS))
  const pod = index.read.placement?.pods.find(({ name, owner }) => name === PULL_POD && owner === null)
  if (pod !== undefined) {
    const isAway = index.working.every(({ name }) => name !== pod.machine)
    const isOver = !mayPull || isAway || pod.isOver || pod.fault !== null
    return { tried, action: isOver ? { kind: 'end', pod } : { kind: 'wait' } }
  }
  const keyOf = ({ machine, image }: MissingImage): string => `${machine} ${image.name}`
  const missing = (mayPull ? index.read.workloads : [])
    .flatMap((app) => missingImagesOf(app, index))
    .find((each) => each.image.policy !== 'Never' && !tried.has(keyOf(each)))
  if (missing === undefined) return { tried, action: { kind: 'none' } }
  return { tried: tried.set(keyOf(missing), now), action: { kind: 'begin', missing } }
}

export const hasRoomForImages = ({ disks }: Pick<MachineHealth, 'disks'>): boolean =>
  disks.every(({ used }) => used < DISK_USED_MAX)
