/** Decides what a site needs next, and what it must not get without a flag. */
import { isImageOf, type OsRelease } from '../../../core/plan/os.ts'
import { rolloutOutcome, runsImage } from '../../../core/status/rollout-outcome.ts'
import {
  countDone,
  osRolloutOf,
  type StatusDocument,
  settingsRolloutOf,
} from '../../../core/status/status.ts'

const shortDigest = ({ images }: Pick<OsRelease, 'images'>): string => images[0]?.digest.slice(0, 12) ?? ''

/** Puts the digest into a release's name, so that the status tells apart two builds with the same name. */
export const namedOsRelease = (name: string, images: OsRelease['images']): OsRelease => ({
  version: `${name.slice(0, 64)}@${shortDigest({ images })}`,
  images,
})

/** Compares the folder's image with what the site runs, and with its latest OS rollout. */
export function imageState(
  status: StatusDocument,
  release: OsRelease,
): 'runs' | 'under way' | 'failed' | 'differs' {
  if (runsImage(status, release)) return 'runs'
  const latestRollout = osRolloutOf(status)
  if (latestRollout === null || latestRollout.isBack || latestRollout.state === 'done') return 'differs'

  const isSame = latestRollout.digests?.some((digest) => isImageOf(release, digest))
  if (latestRollout.state === 'halted' || latestRollout.state === 'aborted') {
    return isSame === false ? 'differs' : 'failed'
  }
  return isSame ? 'under way' : 'differs'
}

/** Whether the rollout of this release has ended, but a machine that has just booted has not reported its image yet. */
export function awaitsImageReport(status: StatusDocument, release: OsRelease): boolean {
  const latestRollout = osRolloutOf(status)
  if (latestRollout?.state !== 'done' || latestRollout.isBack || countDone(latestRollout).all === 0) {
    return false
  }
  const isThisRelease = latestRollout.digests?.every((digest) => isImageOf(release, digest)) ?? true
  return isThisRelease && !runsImage(status, release)
}

/** With three or more servers, a rollout needs no downtime, and accepting it would only turn off the quorum check. */
export const needsDowntime = ({ nodes }: StatusDocument): boolean =>
  nodes.filter(({ role }) => role === 'server').length < 3

/**
 * Whether the leader may refuse a change only because of work that ends by itself: a disruption lock (`act`), a
 * machine's rollout step (`turns`), or a rollout of the settings.
 */
export const isSiteBusy = (status: StatusDocument): boolean =>
  status.act !== null ||
  status.turns.length > 0 ||
  (rolloutOutcome(status, 'distribution').state === 'running' &&
    settingsRolloutOf(status)?.isDeferred !== true)

/** Whether deleting this object can delete a volume. So can a custom resource, such as an operator's database. */
export const mayOwnVolume = ({ group, kind }: { readonly group: string; readonly kind: string }): boolean =>
  /^(PersistentVolume(Claim)?|Namespace|StatefulSet|CustomResourceDefinition)$/.test(kind) ||
  (group.includes('.') && !group.endsWith('.k8s.io'))
