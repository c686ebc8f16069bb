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
import { type OsRelease, parseImageReference } from '../../core/plan/os.ts'
import { rolloutPolicySchema } from '../../core/plan/os-schema.ts'
import { countDone, type HistoryEntry, type StatusRollout } from '../../core/status/status.ts'
import type { ImageAnswer, ImageRequest } from '../../host/api/view.ts'
import { sha256Hex } from '../../host/base/files/checksum.ts'
import {
  type RolloutResource,
  type RolloutSpec,
  type RolloutStatus,
  rolloutSpecSchema,
  STATUS_NODES_MAX,
} from './resource.ts'

export interface RolloutClusterState {
  /** The index of the latest plan that the servers have agreed on. */
  readonly index: number
  readonly rollout: StatusRollout | null
  readonly history: readonly HistoryEntry[]
  /** Whether an upgrade of this cluster takes an etcd snapshot for a rollback. */
  readonly takesSnapshot: boolean
  /** The current time, in ISO 8601. */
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
    | { readonly kind: 'image'; readonly desiredImage: ImageRequest }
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
  clusterState: RolloutClusterState,
  outcomes: StepOutcomes,
): ReconcileStep {
  const { metadata, status } = resource
  const { generation, uid } = metadata
  if (status.observedGeneration === generation) return observeOnly(status, clusterState)

  const refuse = (message: string): ReconcileStep =>
    observeOnly({ ...status, observedGeneration: generation, phase: 'Refused', message }, clusterState)

  const pendingStatus = (message: string, extraFields: Partial<RolloutStatus> = {}): RolloutStatus =>
    withConditions({ ...status, ...extraFields, phase: 'Pending', message }, clusterState.at)

  const parsed = rolloutSpecSchema.safeParse(resource.spec)
  if (!parsed.success) return refuse(z.prettifyError(parsed.error))
  const spec = parsed.data

  const { answer } = outcomes
  const recordedRequest = status.order?.generation === generation ? status.order : null
  if (
    recordedRequest !== null &&
    (answer?.ok === true || isCarriedOut(resource, clusterState, recordedRequest.index))
  ) {
    return observeOnly(statusAfterCommand(resource, spec, clusterState), clusterState)
  }
  if (answer !== null && !answer.ok && !answer.later) return refuse(formatAnswer(answer))

  const action = desiredAction(status, spec, clusterState)
  // Wait while a Kubernetes rollout is running, because muster's status does not report the OS rollout meanwhile.
  if (action === null && status.rollout !== undefined && isDistributionBusy(clusterState)) {
    return { status: pendingStatus(DISTRIBUTION_BUSY), next: null }
  }
  if (action === null) {
    return observeOnly(
      withoutPhase({ ...status, ...observedFields(spec), observedGeneration: generation }),
      clusterState,
    )
  }

  const command = buildCommand(action, spec, outcomes.image, clusterState.takesSnapshot)
  if ('refused' in command) return refuse(command.refused)
  const isRetry = action === 'upgrade' && spec.resume > (status.resume ?? 0)
  if ('source' in command) {
    return {
      status: pendingStatus(`preparing ${command.source}`),
      next: { kind: 'image', desiredImage: isRetry ? { ...command, retry: true } : command },
    }
  }

  if (recordedRequest === null) {
    const busy = busyReason(action, clusterState)
    if (busy !== null) return { status: pendingStatus(busy), next: null }
    return {
      status: pendingStatus('about to start', { order: { generation, index: clusterState.index } }),
      next: null,
    }
  }

  const once = { name: `${uid} ${generation}`, index: recordedRequest.index }
  const message = answer === null ? 'about to start' : formatAnswer(answer)
  return {
    status: pendingStatus(message),
    next: { kind: 'order', command, once, why: spec.why ?? null, ...(isRetry && { isRetry }) },
  }
}

const formatAnswer = ({
  message,
  hint,
}: {
  readonly message: string
  readonly hint: string | null
}): string => (hint === null ? message : `${message}: ${hint}`)

const ISSUER_LENGTH_MAX = 64

export function formatCommandIssuer({ metadata: { name, generation } }: RolloutResource): string {
  const prefix = 'Kubernetes, Rollout '
  const suffix = ` (${generation})`
  return `${prefix}${name.slice(0, ISSUER_LENGTH_MAX - prefix.length - suffix.length)}${suffix}`
}

/** Whether the plan's history shows a command for this generation of the resource, after the plan index `since`. */
const isCarriedOut = (resource: RolloutResource, { history }: RolloutClusterState, since: number): boolean =>
  history.some(({ index, by }) => index > since && by?.who === formatCommandIssuer(resource))

// --- spec --------------------------------------------------------------------------------------------------

type DesiredAction = 'upgrade' | 'pause' | 'resume' | 'abort' | 'rollback' | 'limit'

/**
 * Returns the action that a Rollout's spec calls for, such as an upgrade. Returns null if there is nothing to do, or if
 * a newer rollout has replaced the one that this resource started.
 */
function desiredAction(
  status: RolloutStatus,
  spec: RolloutSpec,
  clusterState: RolloutClusterState,
): DesiredAction | null {
  const startedRollout = findStartedRollout(status, clusterState)
  switch (spec.state) {
    case 'Running': {
      if (status.began !== imagesHash(spec)) return 'upgrade'
      if (startedRollout === null) return null
      if (status.isBack === true) return 'upgrade'
      if (isResumed(status, spec, startedRollout)) {
        return startedRollout.state === 'aborted' ? 'upgrade' : 'resume'
      }
      const isOver = startedRollout.state === 'aborted' || startedRollout.state === 'done'
      return !isOver && status.limits !== limitsHash(spec) ? 'limit' : null
    }
    case 'Paused':
      return startedRollout?.state === 'running' ? 'pause' : null
    case 'Aborted':
      return startedRollout === null || startedRollout.state === 'aborted' ? null : 'abort'
    case 'RolledBack':
      if (startedRollout === null) return null
      if (status.isBack !== true) return 'rollback'
      if (!isResumed(status, spec, startedRollout)) return null
      return startedRollout.state === 'aborted' ? 'rollback' : 'resume'
    default:
      return assertNever(spec.state)
  }
}

/** Whether the spec asks to continue a stopped rollout. Only a change to `spec.resume` or `spec.state` can do that. */
function isResumed(status: RolloutStatus, { resume }: RolloutSpec, { state }: StatusRollout): boolean {
  const isRaised = resume > (status.resume ?? 0)
  switch (state) {
    case 'halted':
      return isRaised
    case 'paused':
      return isRaised || status.state === 'Paused'
    case 'aborted':
      return status.state === 'Aborted'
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
const findStartedRollout = (
  { rollout: number }: RolloutStatus,
  { rollout }: RolloutClusterState,
): StatusRollout | null => (rollout?.kind === 'os' && rollout.number === number ? rollout : null)

const shortHash = (...parts: readonly unknown[]): string => sha256Hex(JSON.stringify(parts)).slice(0, 16)

/**
 * Hashes the spec fields that define which OS image to install. A new rollout starts when this hash changes, so fields
 * such as `maxUnavailable` are left out.
 */
const imagesHash = ({ images, version, architectures, signatures }: RolloutSpec): string =>
  shortHash(images, version, architectures, signatures)

const limitsHash = ({ maxUnavailable, healthDeadline, acceptDowntime, window }: RolloutSpec): string =>
  shortHash(maxUnavailable, healthDeadline, acceptDowntime, window)

function buildCommand(
  action: DesiredAction,
  spec: RolloutSpec,
  image: ImageAnswer | null,
  snapshot: boolean,
): Command | ImageRequest | Refused {
  if (action === 'pause' || action === 'abort') return { verb: 'rollout', to: action, kind: 'os' }

  const { canary, maxUnavailable, acceptDowntime, window = null } = spec
  const healthDeadlineMs = parseMilliseconds(spec.healthDeadline)
  const limits = { maxUnavailable, acceptDowntime, window, healthDeadlineMs }
  const policy = rolloutPolicySchema.safeParse({ canary, snapshot, ...limits })
  if (!policy.success) return { refused: 'healthDeadline is out of range: write 30s to 24h' }
  if (action !== 'upgrade') return { verb: 'rollout', to: action, kind: 'os', limits }
  const target = resolveTarget(spec, image)
  return 'images' in target ? { verb: 'upgrade', target, policy: policy.data } : target
}

const UNIT_MS: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000 }
const parseMilliseconds = (text: string): number => Number(text.slice(0, -1)) * (UNIT_MS[text.slice(-1)] ?? 0)

function resolveTarget(spec: RolloutSpec, image: ImageAnswer | null): OsRelease | ImageRequest | Refused {
  const { images: references, signatures, architectures, version = null } = spec
  if (signatures.length > 0 && signatures.length !== references.length) {
    return {
      refused: `the spec has ${references.length} images but ${signatures.length} signatures: specify one signature per image`,
    }
  }

  const source = references.find((reference) => /^(?:docker|ref):/.test(reference))
  if (source === undefined) {
    const images = references.flatMap(
      (reference, i) => parseImageReference(reference, signatures[i] ?? null) ?? [],
    )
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
  if (!image.ok) return { refused: `${formatAnswer(image)}; then raise \`resume\`` }
  return { version: version ?? image.version, images: image.images }
}

const DISTRIBUTION_BUSY = 'waiting for the Kubernetes rollout to finish'

const isDistributionBusy = ({ rollout }: RolloutClusterState): boolean =>
  rollout?.kind === 'distribution' && rollout.state !== 'done'

function busyReason(action: DesiredAction, clusterState: RolloutClusterState): string | null {
  if (isDistributionBusy(clusterState)) return DISTRIBUTION_BUSY
  const { rollout } = clusterState
  if (rollout?.kind !== 'os' || (action !== 'upgrade' && action !== 'rollback')) return null
  const names = rollout.nodes.filter(({ state }) => state === 'changing').map(({ name }) => name)
  return names.length === 0
    ? null
    : `waiting for ${names.join(', ')} to finish rollout ${rollout.number}; if a machine will never come back, release its lock with \`muster lock break\``
}

// --- status ------------------------------------------------------------------------------------------------

function statusAfterCommand(
  { metadata, status }: RolloutResource,
  spec: RolloutSpec,
  { rollout }: RolloutClusterState,
): RolloutStatus {
  const number = rollout?.kind === 'os' ? { rollout: rollout.number } : {}
  const images =
    spec.state === 'Running' ? { began: imagesHash(spec), limits: limitsHash(spec), isBack: false } : {}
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

const observeOnly = (status: RolloutStatus, clusterState: RolloutClusterState): ReconcileStep => ({
  status: withConditions(withRolloutProgress(status, clusterState), clusterState.at),
  next: null,
})

function withRolloutProgress(status: RolloutStatus, clusterState: RolloutClusterState): RolloutStatus {
  const startedRollout = findStartedRollout(status, clusterState)
  if (startedRollout === null) {
    if (status.phase === 'Refused') return status
    if (status.rollout === undefined) {
      return {
        ...status,
        phase: 'Paused',
        message: 'this Rollout has not started: set `state: Running` in its spec to start it',
      }
    }
    const isOver = status.phase === 'Done' || status.phase === 'Aborted'
    if (isOver || clusterState.rollout?.kind !== 'os' || clusterState.rollout.number <= status.rollout) {
      return status
    }
    return {
      ...status,
      phase: 'Superseded',
      message: `this Rollout resource was superseded by rollout ${clusterState.rollout.number}, a later OS upgrade; to deploy this resource’s images again, create a new Rollout`,
      nodes: [],
    }
  }

  const { nodes, target } = startedRollout
  const { done, all } = countDone(startedRollout)
  const unfinishedNodes = nodes.filter(({ state }) => state !== 'done')
  const displayedNodes = [...unfinishedNodes, ...nodes.filter(({ state }) => state === 'done')].slice(
    0,
    STATUS_NODES_MAX,
  )
  return {
    ...status,
    // If the latest edit of the spec was rejected, keep showing the phase Refused until the next edit, even though the
    // rollout of the previous spec continues.
    ...(status.phase === 'Refused'
      ? {}
      : { phase: PHASES[startedRollout.state], message: formatMessage(startedRollout, status) }),
    ...(target === null ? {} : { target }),
    done: `${done}/${all}`,
    nodes: displayedNodes.map(({ detail, ...node }) => (detail === null ? node : { ...node, detail })),
  }
}

function formatMessage({ state, reason }: StatusRollout, { state: requestedState }: RolloutStatus): string {
  switch (state) {
    case 'running':
      return 'upgrading one machine after another'
    case 'done':
      return 'every machine that boots from slots runs the image; machines that join later get it too'
    case 'aborted':
      return 'no more machines get the image'
    case 'paused':
      return `${reason ?? 'somebody paused it'}: ${requestedState === 'Paused' ? 'set `state: Running`' : 'raise `resume`'} to continue`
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
    const conditionStatus = holds ? 'True' : 'False'
    const previous = status.conditions?.find((existing) => existing.type === type)
    const lastTransitionTime = previous?.status === conditionStatus ? previous.lastTransitionTime : at
    return { type, status: conditionStatus, reason: phase, message, lastTransitionTime }
  }

  const isStalled = phase === 'Halted' || phase === 'Refused' || phase === 'Paused'
  return { ...status, conditions: [condition('Ready', phase === 'Done'), condition('Stalled', isStalled)] }
}
