/**
 * Decides which muster command a Rollout custom resource requires, and computes its status. This module does no I/O.
 *
 * Each edit of the spec runs at most one command, even if the leader changes. Before sending the command, the leader
 * saves the plan's current index in the resource's status, and derives an idempotency key from that index. A new leader
 * therefore resends the command with the same key, and the duplicate is rejected.
 */
import * as z from 'zod'
import { assertNever } from '../../core/base/ids.ts'
import { retryHint } from '../../core/os/repeated-upgrade.ts'
import type { Command, CommandAnswer, IdempotencyKey } from '../../core/plan/commands.ts'
import { imageOf, type OsRelease } from '../../core/plan/os.ts'
import { policySchema } from '../../core/plan/os-schema.ts'
import { countDone, type HistoryEntry, type StatusRollout } from '../../core/status/status.ts'
import type { ImageAnswer, ImageRequest } from '../../host/api/view.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import {
  NODES_MAX,
  type RolloutResource,
  type RolloutSpec,
  type RolloutStatus,
  specSchema,
} from './resource.ts'

export interface RolloutClusterState {
  /** The index of the latest plan that the servers have agreed on. */
  readonly index: number
  readonly rollout: StatusRollout | null
  readonly history: readonly HistoryEntry[]
  readonly at: string
}

/**
 * The results of the steps already run for a Rollout's current spec: preparing the OS image, and sending the resulting
 * command to muster. A result is null until its step has run.
 */
export interface StepOutcomes {
  readonly image: ImageAnswer | null
  readonly answer: CommandAnswer | null
}

export interface ReconcileStep {
  /**
   * The Rollout's new status. If it has changed, the controller writes it to Kubernetes before running the next step.
   */
  readonly status: RolloutStatus
  readonly next:
    | null
    /** Tells the controller to prepare this OS image, and then to reconcile again. */
    | { readonly kind: 'image'; readonly wanted: ImageRequest }
    /** Tells the Rollout controller to send a muster command, and then to reconcile again with the command's result. */
    | {
        readonly kind: 'order'
        readonly command: Command
        readonly once: IdempotencyKey
        readonly why: string | null
        /** Set if the user has raised `resume`, which allows an image that has failed before. */
        readonly isRetry?: true
      }
}

interface Refused {
  readonly refused: string
}

export function reconcileRollout(
  resource: RolloutResource,
  seen: RolloutClusterState,
  known: StepOutcomes,
): ReconcileStep {
  const { metadata, status } = resource
  const { generation, uid } = metadata
  if (status.observedGeneration === generation) return observed(status, seen)

  const refuse = (message: string): ReconcileStep =>
    observed({ ...status, observedGeneration: generation, phase: 'Refused', message }, seen)

  const wait = (message: string, more: Partial<RolloutStatus> = {}): RolloutStatus =>
    withConditions({ ...status, ...more, phase: 'Pending', message }, seen.at)

  const read = specSchema.safeParse(resource.spec)
  if (!read.success) return refuse(z.prettifyError(read.error))
  const spec = read.data
  const { answer } = known
  const noted = status.order?.generation === generation ? status.order : null
  if (noted !== null && (answer?.ok === true || isCarriedOut(resource, seen, noted.index))) {
    return observed(begun(resource, spec, seen), seen)
  }
  if (answer !== null && !answer.ok && !answer.later) return refuse(textOf(answer))

  const action = wantedAction(status, spec, seen)
  // Wait while a Kubernetes rollout is running, because muster's status does not report the OS rollout meanwhile.
  if (action === null && status.rollout !== undefined && isDistributionBusy(seen)) {
    return { status: wait(DISTRIBUTION_BUSY), next: null }
  }
  if (action === null) {
    return observed(
      withoutPhase({ ...status, ...observedFields(spec), observedGeneration: generation }),
      seen,
    )
  }
  const command = commandOf(action, spec, known.image)
  if ('refused' in command) return refuse(command.refused)
  const isRetry = action === 'upgrade' && spec.resume > (status.resume ?? 0)
  if ('source' in command) {
    return {
      status: wait(`preparing ${command.source}`),
      next: { kind: 'image', wanted: isRetry ? { ...command, retry: true } : command },
    }
  }
  if (noted === null) {
    const busy = busyText(action, seen)
    if (busy !== null) return { status: wait(busy), next: null }
    return { status: wait('about to start', { order: { generation, index: seen.index } }), next: null }
  }
  const once = { name: `${uid} ${generation}`, index: noted.index }
  const message = answer === null ? 'about to start' : textOf(answer)
  return {
    status: wait(message),
    next: { kind: 'order', command, once, why: spec.why ?? null, ...(isRetry && { isRetry }) },
  }
}

const textOf = ({ message, hint }: { readonly message: string; readonly hint: string | null }): string =>
  hint === null ? message : `${message}: ${hint}`

const WHO_MAX = 64

export function orderedBy({ metadata: { name, generation } }: RolloutResource): string {
  const before = 'Kubernetes, Rollout '
  const after = ` (${generation})`
  return `${before}${name.slice(0, WHO_MAX - before.length - after.length)}${after}`
}

const isCarriedOut = (resource: RolloutResource, { history }: RolloutClusterState, since: number): boolean =>
  history.some(({ index, by }) => index > since && by?.who === orderedBy(resource))

// --- spec --------------------------------------------------------------------------------------------------

type WantedAction = 'upgrade' | 'pause' | 'resume' | 'abort' | 'rollback' | 'limit'

/**
 * Returns the action that a Rollout's spec calls for, such as an upgrade. Returns null if there is nothing to do, or if
 * a newer rollout has replaced the one that this resource started.
 */
function wantedAction(
  status: RolloutStatus,
  spec: RolloutSpec,
  seen: RolloutClusterState,
): WantedAction | null {
  const own = ownOf(status, seen)
  switch (spec.state) {
    case 'Running': {
      if (status.began !== imagesOf(spec)) return 'upgrade'
      if (own === null) return null
      if (status.isBack === true) return 'upgrade'
      if (isResumed(status, spec, own)) return own.state === 'aborted' ? 'upgrade' : 'resume'
      const isOver = own.state === 'aborted' || own.state === 'done'
      return !isOver && status.limits !== limitsIn(spec) ? 'limit' : null
    }
    case 'Paused':
      return own?.state === 'running' ? 'pause' : null
    case 'Aborted':
      return own === null || own.state === 'aborted' ? null : 'abort'
    case 'RolledBack':
      if (own === null) return null
      if (status.isBack !== true) return 'rollback'
      if (!isResumed(status, spec, own)) return null
      return own.state === 'aborted' ? 'rollback' : 'resume'
    default:
      return assertNever(spec.state)
  }
}

/** Whether the spec asks to continue a stopped rollout. Only a change to `spec.resume` or `spec.state` can do that. */
function isResumed(before: RolloutStatus, { resume }: RolloutSpec, { state }: StatusRollout): boolean {
  const isRaised = resume > (before.resume ?? 0)
  switch (state) {
    case 'halted':
      return isRaised
    case 'paused':
      return isRaised || before.state === 'Paused'
    case 'aborted':
      return before.state === 'Aborted'
    case 'running':
    case 'done':
      return false
    default:
      return assertNever(state)
  }
}

/**
 * Returns the spec fields that a Rollout's status records as handled, so that later edits can be detected. The `resume`
 * counter is left out while the Rollout is paused, so that an increment takes effect after the pause.
 */
const observedFields = ({ state, resume }: RolloutSpec): Pick<RolloutStatus, 'state' | 'resume'> =>
  state === 'Paused' ? { state } : { state, resume }

/** Returns the cluster's current rollout if this Rollout resource started it, and otherwise null. */
const ownOf = ({ rollout: number }: RolloutStatus, { rollout }: RolloutClusterState): StatusRollout | null =>
  rollout?.kind === 'os' && rollout.number === number ? rollout : null

const shortHash = (...parts: readonly unknown[]): string => sha256Hex(JSON.stringify(parts)).slice(0, 16)

/**
 * Hashes the spec fields that define which OS image to install. A new rollout starts when this hash changes, so fields
 * such as `maxUnavailable` are left out.
 */
const imagesOf = ({ images, version, architectures, signatures }: RolloutSpec): string =>
  shortHash(images, version, architectures, signatures)

const limitsIn = ({ maxUnavailable, healthDeadline, acceptDowntime, window }: RolloutSpec): string =>
  shortHash(maxUnavailable, healthDeadline, acceptDowntime, window)

function commandOf(
  action: WantedAction,
  spec: RolloutSpec,
  image: ImageAnswer | null,
): Command | ImageRequest | Refused {
  if (action === 'pause' || action === 'abort') return { verb: 'rollout', to: action, kind: 'os' }
  const { canary, maxUnavailable, snapshot, acceptDowntime, window = null } = spec
  const healthDeadlineMs = millisecondsOf(spec.healthDeadline)
  const limits = { maxUnavailable, acceptDowntime, window, healthDeadlineMs }
  const policy = policySchema.safeParse({ canary, snapshot, ...limits })
  if (!policy.success) return { refused: 'healthDeadline is out of range: write 30s to 24h' }
  if (action !== 'upgrade') return { verb: 'rollout', to: action, kind: 'os', limits }
  const target = targetOf(spec, image)
  return 'images' in target ? { verb: 'upgrade', target, policy: policy.data } : target
}

const UNITS: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000 }
const millisecondsOf = (text: string): number => Number(text.slice(0, -1)) * (UNITS[text.slice(-1)] ?? 0)

function targetOf(spec: RolloutSpec, image: ImageAnswer | null): OsRelease | ImageRequest | Refused {
  const { images: references, signatures, architectures, version = null } = spec
  if (signatures.length > 0 && signatures.length !== references.length) {
    return {
      refused: `the spec has ${references.length} images but ${signatures.length} signatures: specify one signature per image`,
    }
  }
  const source = references.find((word) => /^(?:docker|ref):/.test(word))
  if (source === undefined) {
    const images = references.flatMap((word, i) => imageOf(word, signatures[i] ?? null) ?? [])
    if (images.length < references.length) {
      return { refused: 'one of the images is not valid: write [ARCH=]URL@sha256:DIGEST' }
    }
    if (architectures.length > 0) {
      return { refused: '`architectures` is only for container images: write ARCH= before each other image' }
    }
    return { version, images }
  }
  if (references.length > 1) {
    return {
      refused:
        'an image with docker: or ref: must be the only one; for several architectures, set `architectures`',
    }
  }
  if (image === null) return { source, architectures, signature: signatures[0] ?? null }
  if (!image.ok && image.needsRetry) return { refused: `${image.message}: ${retryHint('raise `resume`')}` }
  if (!image.ok) return { refused: `${textOf(image)}; then raise \`resume\`` }
  return { version: version ?? image.version, images: image.images }
}

const DISTRIBUTION_BUSY = 'waiting for the Kubernetes rollout to finish'

const isDistributionBusy = ({ rollout }: RolloutClusterState): boolean =>
  rollout?.kind === 'distribution' && rollout.state !== 'done'

function busyText(action: WantedAction, seen: RolloutClusterState): string | null {
  if (isDistributionBusy(seen)) return DISTRIBUTION_BUSY
  const { rollout } = seen
  if (rollout?.kind !== 'os' || (action !== 'upgrade' && action !== 'rollback')) return null
  const names = rollout.nodes.filter(({ state }) => state === 'changing').map(({ name }) => name)
  return names.length === 0
    ? null
    : `waiting for ${names.join(', ')} to finish rollout ${rollout.number}; if a machine will never come back, release its lock with \`muster lock break\``
}

// --- status ------------------------------------------------------------------------------------------------

function begun(
  { metadata, status }: RolloutResource,
  spec: RolloutSpec,
  { rollout }: RolloutClusterState,
): RolloutStatus {
  const number = rollout?.kind === 'os' ? { rollout: rollout.number } : {}
  const images =
    spec.state === 'Running' ? { began: imagesOf(spec), limits: limitsIn(spec), isBack: false } : {}
  const back = spec.state === 'RolledBack' ? { isBack: true } : {}
  return withoutPhase({
    ...status,
    ...number,
    ...images,
    ...back,
    ...observedFields(spec),
    observedGeneration: metadata.generation,
  })
}

/** Removes `phase` and `message` from a Rollout's status, so that they are recomputed from the rollout's progress. */
function withoutPhase({ phase: _, message: __, ...status }: RolloutStatus): RolloutStatus {
  return status
}

const PHASES = {
  running: 'Running',
  paused: 'Paused',
  halted: 'Halted',
  aborted: 'Aborted',
  done: 'Done',
} as const

const observed = (status: RolloutStatus, seen: RolloutClusterState): ReconcileStep => ({
  status: withConditions(followed(status, seen), seen.at),
  next: null,
})

function followed(status: RolloutStatus, seen: RolloutClusterState): RolloutStatus {
  const own = ownOf(status, seen)
  if (own === null) {
    if (status.phase === 'Refused') return status
    if (status.rollout === undefined) {
      return {
        ...status,
        phase: 'Paused',
        message: 'this Rollout has not started: set `state: Running` in its spec to start it',
      }
    }
    const isOver = status.phase === 'Done' || status.phase === 'Aborted'
    if (isOver || seen.rollout?.kind !== 'os' || seen.rollout.number <= status.rollout) return status
    return {
      ...status,
      phase: 'Superseded',
      message: `this Rollout resource was superseded by rollout ${seen.rollout.number}, a later OS upgrade; to deploy this resource’s images again, create a new Rollout`,
      nodes: [],
    }
  }
  const { nodes, target } = own
  const { done, all } = countDone(own)
  const left = nodes.filter(({ state }) => state !== 'done')
  const shown = [...left, ...nodes.filter(({ state }) => state === 'done')].slice(0, NODES_MAX)
  return {
    ...status,
    // If the latest edit of the spec was rejected, keep showing the phase Refused until the next edit, even though the
    // rollout of the previous spec continues.
    ...(status.phase === 'Refused' ? {} : { phase: PHASES[own.state], message: messageOf(own, status) }),
    ...(target === null ? {} : { target }),
    done: `${done}/${all}`,
    nodes: shown.map(({ detail, ...node }) => (detail === null ? node : { ...node, detail })),
  }
}

function messageOf({ state, reason }: StatusRollout, { state: asked }: RolloutStatus): string {
  switch (state) {
    case 'running':
      return 'upgrading one machine after another'
    case 'done':
      return 'every machine that boots from slots runs the image; machines that join later get it too'
    case 'aborted':
      return 'no more machines get the image'
    case 'paused':
      return `${reason ?? 'somebody paused it'}: ${asked === 'Paused' ? 'set `state: Running`' : 'raise `resume`'} to continue`
    case 'halted':
      return `${reason ?? 'a machine failed'}: fix that and raise \`resume\`, or set \`state: RolledBack\``
    default:
      return assertNever(state)
  }
}

/** Adds the Ready and Stalled conditions, for `kubectl wait` and GitOps tools. */
function withConditions(status: RolloutStatus, at: string): RolloutStatus {
  const { phase = 'Pending', message = '' } = status

  const condition = (type: string, holds: boolean): NonNullable<RolloutStatus['conditions']>[number] => {
    const now = holds ? 'True' : 'False'
    const before = status.conditions?.find((each) => each.type === type)
    const lastTransitionTime = before?.status === now ? before.lastTransitionTime : at
    return { type, status: now, reason: phase, message, lastTransitionTime }
  }

  const isStalled = phase === 'Halted' || phase === 'Refused' || phase === 'Paused'
  return { ...status, conditions: [condition('Ready', phase === 'Done'), condition('Stalled', isStalled)] }
}
