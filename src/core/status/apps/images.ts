/** Which machines lack the images of an app that may move there. A power cut often takes the line to the registry, too. */
import { hasPlace } from './crowding.ts'
import type { AppPod, PodImage, Workload, WorkloadIndex } from './workloads.ts'

/** A kubelet lists only this many, the largest first. */
const LISTED_MAX = 50
/** In a small cluster these are all. A large one would download every image hundreds of times. */
const PLACES_MAX = 5

export interface MissingImage {
  /** One that runs it. */
  readonly pod: AppPod
  readonly image: PodImage
  readonly machine: string
  /** False if the machine has more images than it lists. */
  readonly isCertain: boolean
}

/** Returns the newest pod that serves, if a failover would move it. */
export const movablePodOf = (app: Workload, index: WorkloadIndex): AppPod | undefined =>
  (app.kind === 'Deployment' ? index.podsOf(app) : [])
    .filter((pod) => pod.isMovable && index.isServing(pod))
    .sort((a, b) => b.createdAt - a.createdAt)[0]

export function missingImagesOf(app: Workload, index: WorkloadIndex): MissingImage[] {
  const pod = movablePodOf(app, index)
  if (pod === undefined) return []
  const running = index.machinesOf([app])
  const places = index.working
    .values()
    .filter((node) => hasPlace(node, app))
    .take(PLACES_MAX)
  return [...places].flatMap(({ name: machine, images }) => {
    // A kubelet may be told to list none.
    if (running.has(machine) || images.length === 0) return []
    const names = new Set(images.flat())
    return pod.images
      .filter(({ name, policy }) => policy !== 'Always' && !names.has(fullImageName(name)))
      .map((image) => ({ pod, image, machine, isCertain: images.length < LISTED_MAX }))
  })
}

/** As containerd writes it: `nginx` is `docker.io/library/nginx:latest`, and a digest takes the place of the tag. */
export function fullImageName(image: string): string {
  const [, path = '', tag = ':latest', digest] = /^(.*?)(:[^:/@]+)?(@.*)?$/.exec(image) ?? []
  const hosted = /^(localhost|[^/]*[.:][^/]*)\//.test(path) ? path : `docker.io/${path}`
  const known = hosted.replace(/^index\.docker\.io\//, 'docker.io/')
  return `${known.replace(/^docker\.io\/(?=[^/]+$)/, 'docker.io/library/')}${digest ?? tag}`
}
