/** Finds machines that lack an app's container images, and so could not take over the app if the registry were down. */
import { joinNames } from '../../base/join-names.ts'
import { type MachineHealth, percent } from '../health.ts'
import { nodeAllowsWorkload } from './crowding.ts'
import type { AppPod, PodImage, Workload, WorkloadIndex } from './workloads.ts'

/** A kubelet lists at most this many images in its Node status, largest first. */
const KUBELET_LISTED_IMAGES_MAX = 50
/** How many other machines should have an app's container images in advance, so that they can take over the app. */
const PREPULL_MACHINES_MAX = 5
/** Images are pre-pulled only below this disk usage, because the kubelet deletes unused images at 85 %. */
const IMAGE_DISK_USED_MAX = 0.8

export interface MissingImage {
  /** A pod that uses the container image that `machine` lacks. */
  readonly pod: AppPod
  readonly image: PodImage
  readonly machine: string
  /** False if the machine may have the container image after all, because a kubelet reports only its largest images. */
  readonly isCertain: boolean
}

/** Returns the newest ready pod of the app that a failover could move to another machine. */
export const findMovablePod = (app: Workload, index: WorkloadIndex): AppPod | undefined =>
  (app.kind === 'DaemonSet' ? [] : index.podsOf(app))
    .filter((pod) => (app.kind === 'Deployment' && pod.isMovable) || index.standbysOf(pod).length > 0)
    .filter((pod) => index.isServing(pod))
    .sort((a, b) => b.createdAt - a.createdAt)[0]

export function listMissingImages(app: Workload, index: WorkloadIndex): MissingImage[] {
  const pod = findMovablePod(app, index)
  if (pod === undefined) return []

  const runningMachines = index.machinesOf([app])
  const standbyNames = index.standbysOfApp(app).map(({ standby }) => standby)
  const candidates = new Set([
    ...index.workingNodes.filter(({ name }) => standbyNames.includes(name)),
    ...index.workingNodes
      .values()
      .filter((node) => nodeAllowsWorkload(node, app))
      .take(PREPULL_MACHINES_MAX),
  ])

  return [...candidates].flatMap(({ name: machine, images }) => {
    // Skip machines that already run the app. Also skip machines that report no container images: a kubelet can be
    // configured not to report them, so an empty list does not prove that an image is missing.
    if (runningMachines.has(machine) || images.length === 0) return []

    const presentImages = new Set(images.flat())
    return pod.images
      .filter(({ name, policy }) => policy !== 'Always' && !presentImages.has(fullImageName(name)))
      .map((image) => ({ pod, image, machine, isCertain: images.length < KUBELET_LISTED_IMAGES_MAX }))
  })
}

/** If a machine cannot tell which disk has the images, all its disks must have free space. */
export const hasSpaceForImages = ({
  imageDiskUsed,
  disks,
}: Pick<MachineHealth, 'imageDiskUsed' | 'disks'>): boolean =>
  (imageDiskUsed ?? Math.max(0, ...disks.map(({ used }) => used))) < IMAGE_DISK_USED_MAX

export const noSpaceForImagesText = (machines: readonly string[]): string =>
  `muster pre-pulls no images on ${joinNames(machines)}, where the disk for images is at least ${percent(IMAGE_DISK_USED_MAX)} full: free some space`

/** Normalises a name like containerd: `nginx` is `docker.io/library/nginx:latest`, and a digest replaces the tag. */
export function fullImageName(image: string): string {
  const [, path = '', tag = ':latest', digest] = /^(.*?)(:[^:/@]+)?(@.*)?$/.exec(image) ?? []
  const withRegistry = /^(localhost|[^/]*[.:][^/]*)\//.test(path) ? path : `docker.io/${path}`
  const canonical = withRegistry.replace(/^index\.docker\.io\//, 'docker.io/')
  return `${canonical.replace(/^docker\.io\/(?=[^/]+$)/, 'docker.io/library/')}${digest ?? tag}`
}
