/** Rejects a rollout that has no k3s or k0s binary, or no OS image, for the CPU architecture of some member. */

import { encode, sameBytes } from '../base/codec.ts'
import type { NodeId } from '../base/ids.ts'
import type { Explanation } from '../base/problem.ts'
import { reportedStatusOf } from '../consensus/heartbeats.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import type { OsRelease } from '../plan/os.ts'
import { nameOf, type Plan } from '../plan/plan.ts'
import { revisionsInUse } from '../plan/revisions.ts'
import type { NodeState } from '../state.ts'

/**
 * Returns a member's architecture, or null if it is unknown. The Kubernetes Node covers a machine that has been
 * off since this node became the leader.
 */
function architectureOf(state: NodeState, plan: Plan, id: NodeId): string | null {
  const name = nameOf(plan, id)
  const reportedByKubernetes = () => state.distribution.nodes.find((node) => node.name === name)?.architecture
  return reportedStatusOf(state, id)?.architecture ?? reportedByKubernetes() ?? null
}

/** Groups the names of the members by architecture. Members of unknown architecture are left out. */
function namesByArchitecture(state: NodeState, plan: Plan, members: Plan['members']): Map<string, string[]> {
  const names = new Map<string, string[]>()
  for (const { id, name } of members) {
    const architecture = architectureOf(state, plan, id)
    if (architecture !== null) names.set(architecture, [...(names.get(architecture) ?? []), name])
  }
  return names
}

/** Names one machine for each architecture, because the leader's answer has a size limit. */
function describeArchitectures(
  names: ReadonlyMap<string, readonly string[]>,
  architectures: readonly string[],
): string {
  const texts = architectures.map((architecture) => {
    const [firstName, ...otherNames] = names.get(architecture) ?? []
    return `${architecture} (${firstName}${otherNames.length > 0 ? ` and ${otherNames.length} more` : ''})`
  })
  return texts.join(' and ')
}

export function binaryArchitectureError(
  state: NodeState,
  plan: Plan,
  desired: KubernetesSettings,
): Explanation | null {
  const binaryOf = ({ version, artefacts }: KubernetesSettings): Uint8Array => encode([version, artefacts])
  // A machine that joined without a binary for its architecture must not block changes of the other settings.
  const isInUse = revisionsInUse(plan).some(({ settings }) =>
    sameBytes(binaryOf(settings), binaryOf(desired)),
  )
  if (desired.artefacts.length === 0 || isInUse) return null

  const names = namesByArchitecture(state, plan, plan.members)
  const providedArchitectures: string[] = desired.artefacts.map(({ arch }) => arch)
  const missing = [...names.keys()].filter((architecture) => !providedArchitectures.includes(architecture))
  if (missing.length === 0) return null

  const kind = plan.settings.distribution
  const files = [...names.keys()].sort().map((arch) => (arch === 'amd64' ? `./${kind}` : `./${kind}-${arch}`))
  return {
    message: `this change has no ${kind} binary for ${describeArchitectures(names, missing)}`,
    hint: `pass one file for each architecture, as in \`muster ${kind} upgrade ${files.join(' ')}\`, or add distribution.download.${missing[0]}`,
  }
}

type Image = OsRelease['images'][number]

/** Whether an image is one file, as opposed to a reference that each machine resolves for its own architecture. */
const isFile = ({ size, source }: Image): boolean => size !== null || /^https?:/.test(source ?? '')

export function imageArchitectureError(
  state: NodeState,
  plan: Plan,
  { images }: OsRelease,
): Explanation | null {
  const membersWithSlots = plan.members.filter(({ id }) => reportedStatusOf(state, id)?.os != null)
  const names = namesByArchitecture(state, plan, membersWithSlots)
  const architectures = [...names.keys()].sort()

  const findImage = (architecture: string): Image | undefined =>
    images.find(({ arch }) => arch === null || arch === architecture)

  const hint = `pass one image for each architecture, as in ${architectures.map((arch) => `${arch}=IMAGE`).join(' ')}. For a container image, pass --arch ${architectures.join(' ')}`

  const missing = architectures.filter((architecture) => findImage(architecture) === undefined)
  if (missing.length > 0) {
    return { message: `this upgrade has no image for ${describeArchitectures(names, missing)}`, hint }
  }

  // An image file without an architecture can serve only one architecture.
  const sharingOneImage = architectures.filter((architecture) => {
    const image = findImage(architecture)
    return image?.arch === null && isFile(image)
  })
  if (sharingOneImage.length < 2) return null
  return {
    message: `this upgrade has a single image for ${describeArchitectures(names, sharingOneImage)}`,
    hint,
  }
}
