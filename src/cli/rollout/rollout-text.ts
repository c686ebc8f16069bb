/** Renders the output of `muster rollout status`. Callers must sanitize the status document first. */

import { joinNames } from '../../core/base/join-names.ts'
import { hasTrait } from '../../core/base/problem.ts'
import { checkInRolloutReason } from '../../core/plan/rollout-reason.ts'
import { lockLabel } from '../../core/plan/vocabulary.ts'
import { SERVING_CHECKS, SKIP_ANNOTATION } from '../../core/serving/verdict.ts'
import {
  countDone,
  hasKubernetes,
  rolloutKind,
  type StatusDocument,
  type StatusRollout,
} from '../../core/status/status.ts'
import { durationText } from '../../host/api/status-text.ts'
import { formatTable } from '../terminal/table.ts'
import { type Terminal, wrapText } from '../terminal/terminal.ts'

type NodeState = StatusRollout['nodes'][number]['state']

export function rolloutText(status: StatusDocument, terminal: Terminal): string {
  const { rollout, act: lock, problems } = status
  if (rollout === null) return 'there has been no rollout yet'

  const { done, all: total } = countDone(rollout)
  const heading = `${describeRollout(rollout)}: ${formatState(rollout.state, terminal)}, ${done} of ${total} done`
  const reasonLines = rollout.reason === null ? [] : wrapText('  ', rollout.reason, terminal.width)
  const [header = '', ...lines] = formatTable(
    ['name', 'role', 'state', ''],
    rollout.nodes.map(({ name, role, state, detail }) => [
      name,
      role,
      formatState(state, terminal),
      detail ?? '',
    ]),
  )

  const lockLines =
    lock === null ? [] : [`under way  ${lock.node}: ${lockLabel(lock.kind)}, for ${durationText(lock.ageMs)}`]
  const mixedImageNotes = problems
    .filter(({ code }) => code === 'os.images-differ')
    .flatMap(({ message, hint }) => wrapText('note: ', `${message}. To fix this, ${hint}`, terminal.width))
  const hints = problems
    .filter((problem) => hasTrait(problem, 'stops-rollout'))
    .flatMap(({ hint }) => wrapText('hint: ', hint, terminal.width))

  return [
    heading,
    ...reasonLines,
    terminal.faint(header),
    ...lines,
    ...lockLines,
    ...checkNotes(status, terminal),
    ...stoppedImageRollout(status, terminal),
    ...deferralNotes(status, terminal),
    ...mixedImageNotes,
    ...hints,
  ].join('\n')
}

/** Says that a deferred rollout blocks nothing, and lists what else machines have to catch up on. */
function deferralNotes({ rollout, otherRollouts = [] }: StatusDocument, { width }: Terminal): string[] {
  const notes = otherRollouts.map((other) => {
    const remainingNames = other.nodes.filter(({ state }) => state !== 'done').map(({ name }) => name)
    return `${describeRollout(other)}: ${other.state}, and still has to reach ${joinNames(remainingNames)}`
  })
  if (rollout?.isDeferred === true) notes.unshift('this rollout is deferred, so it blocks no other work')
  return notes.flatMap((note) => wrapText('note: ', note, width))
}

/** Returns a note about a halted or paused OS upgrade (`beside`), if the status is showing a different rollout. */
function stoppedImageRollout({ rollout, beside }: StatusDocument, terminal: Terminal): string[] {
  if (rollout === null || rolloutKind(rollout) === 'os') return []
  if (beside?.state !== 'halted' && beside?.state !== 'paused') return []
  return wrapText(
    'note: ',
    `${describeRollout(beside)} is ${beside.state}; \`muster rollout status --os\` shows it`,
    terminal.width,
  )
}

/**
 * Returns the notes on health checks for `muster rollout status`. They list the machines on which checks were skipped.
 * If a failed check has stopped the rollout, they also tell the user how to proceed anyway.
 */
function checkNotes(status: StatusDocument, { width }: Terminal): string[] {
  const { nodes, rollout } = status
  const groups = Map.groupBy(nodes, ({ serving }) => serving?.skipped)
  const notes = [...groups].flatMap(([skipped, machines]) =>
    skipped === undefined
      ? []
      : wrapText(
          'note: ',
          `checks skipped on ${joinNames(machines.map(({ name }) => name))}: ${skipped}`,
          width,
        ),
  )

  const failedCheck = SERVING_CHECKS.find(
    (candidate) => candidate === checkInRolloutReason(rollout?.reason ?? null),
  )
  if (failedCheck === undefined || !hasKubernetes(status)) return notes
  const command = `kubectl annotate --overwrite node --all ${SKIP_ANNOTATION}=${failedCheck}`
  return [
    ...notes,
    ...wrapText('hint: ', `to accept the change anyway, run \`${command}\`, then resume`, width),
  ]
}

function describeRollout({ kind, number, target, command, isBack }: StatusRollout): string {
  if (command !== undefined) return `on every machine, ${command}`
  // An OS image without a version is named `image DIGEST`. Strip that prefix to avoid printing "the image image
  // DIGEST".
  const targetText = kind === 'os' && !isBack ? `the image ${target?.replace(/^image /, '')}` : target
  return `rollout ${number} to ${target === null ? 'settings' : targetText}`
}

function formatState(
  state: StatusRollout['state'] | NodeState,
  { good, warn, bad, faint }: Terminal,
): string {
  const styles = {
    done: good,
    changing: warn,
    paused: warn,
    halted: bad,
    aborted: bad,
    failed: bad,
    skipped: faint,
  }
  return state === 'running' || state === 'waiting' ? state : styles[state](state)
}
