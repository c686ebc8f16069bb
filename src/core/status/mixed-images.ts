/**
 * Warns if an OS rollback has left the machines on different images. This can happen because a rollback does not name a
 * target image. Each machine keeps or returns to the image that it ran before the rollout. On a machine that also
 * missed the previous upgrade, that image is older than on the other machines.
 */
import type { HostProblem } from '../base/problem.ts'
import type { StateAt } from '../base/step.ts'
import { formatAgentNames } from '../plan/deferral.ts'
import type { Plan } from '../plan/plan.ts'
import { nodeReport } from '../rollouts/node-reports.ts'

const LISTED_IMAGES_MAX = 3

export function mixedImageProblems(view: StateAt, plan: Plan): HostProblem[] {
  const { os } = plan
  if (os?.isBack !== true) return []

  const machines = plan.members.flatMap(({ id }) => {
    const booted = os.moved.includes(id) ? nodeReport(view, plan, id)?.os : null
    return booted == null ? [] : [{ id, digest: booted.digest, version: booted.version }]
  })

  // Each architecture has its own digest, and a preinstalled image may have none. Versions are compared in those cases.
  const hasComparableDigests =
    os.target.images.length === 1 && machines.every(({ digest }) => digest !== null)
  const groups = Map.groupBy(machines, ({ digest, version }) =>
    hasComparableDigests ? digest : (version ?? (os.target.images.length === 1 ? digest : null)),
  )
  if (groups.size < 2) return []

  const smallestFirst = [...groups].sort(([, a], [, b]) => a.length - b.length)
  const texts = smallestFirst.slice(0, LISTED_IMAGES_MAX).map(([image, group]) => {
    const ids = group.map(({ id }) => id)
    return `${image ?? 'an unidentified image'} on ${formatAgentNames(plan, ids)}`
  })
  return [
    {
      code: 'os.images-differ',
      message: `after the rollback, the machines report different OS images: ${texts.join('; ')}`,
      hint: 'run `muster upgrade` with the image that all machines should run',
    },
  ]
}
