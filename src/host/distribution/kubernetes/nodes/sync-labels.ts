/**
 * Reconciles Node labels and taints with the plan's rules, and removes stale external IPs. An annotation records the
 * labels and taints that muster has set, and a second one those of the cluster's arguments. muster removes only those,
 * once the rule or the argument is gone.
 */

import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { kubeletItems, LABELS_FLAG, TAINTS_FLAG } from '../../../../core/kubernetes/kubelet-flags.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { jsonOrNull } from '../../../base/files/json.ts'
import { type KubernetesApi, type KubernetesNode, versionPrecondition } from '../api.ts'
import { nullOnStatus } from '../api-error.ts'
import { computeLabelsAndTaints, type LabelsAndTaints, taintWithoutValue } from './labels.ts'

const MANAGED_MARKS_ANNOTATION = 'muster.dev/given'
const ARGUMENT_MARKS_ANNOTATION = 'muster.dev/from-arguments'
/** The Node annotations in which k3s records the external IP and its own command line. */
const EXTERNAL_IP_ANNOTATION = 'k3s.io/external-ip'
const NODE_ARGS_ANNOTATION = 'k3s.io/node-args'

type Taint = KubernetesNode['taints'][number]

const managedRecordSchema = z.object({ labels: z.array(z.string()), taints: z.array(z.string()) })
/** The names of labels, and whole taints. */
type Marks = z.infer<typeof managedRecordSchema>
const NO_MARKS: Marks = { labels: [], taints: [] }

export async function syncLabelsAndTaints(
  spec: KubernetesSpec,
  nodes: readonly KubernetesNode[],
  api: Pick<KubernetesApi, 'patchNode'>,
): Promise<string[]> {
  const changedNodes: string[] = []
  for (const node of nodes) {
    // A newly registered Node has no control-plane label yet, so also look for its name among the plan's servers.
    const isServer = node.isServer || spec.servers.some(({ name }) => name === node.name)
    const role = isServer ? 'server' : 'agent'
    const desired = computeLabelsAndTaints(spec.settings.rules, node.name, role)
    const patch = labelPatch(node, desired, marksOfArguments(spec, role, node))
    if (patch === null) continue
    // A conflict means that the Node has changed since it was read. The next pass reads the Node again.
    if ((await nullOnStatus(409, api.patchNode(node.name, patch))) !== null) changedNodes.push(node.name)
  }
  return changedNodes
}

/** The marks of a removed argument count until its rollout is done, because a rollback could not set them again. */
function marksOfArguments(spec: KubernetesSpec, role: 'server' | 'agent', node: KubernetesNode): Marks {
  const kept = spec.isRolloutUnfinished ? readRecord(node, ARGUMENT_MARKS_ANNOTATION) : NO_MARKS
  const items = kubeletItems(spec.kind, spec.settings[role].args)
  const itemsOf = (name: string): string[] =>
    items.filter(({ flag }) => flag === name).map(({ item }) => item)

  const labels = itemsOf(LABELS_FLAG).map((label) => label.replace(/=.*/, '').trim())
  const taints = itemsOf(TAINTS_FLAG).map((taint) => taint.replace('=:', ':'))
  return {
    labels: [...new Set([...kept.labels, ...labels])],
    taints: [...new Set([...kept.taints, ...taints])],
  }
}

/**
 * Returns the JSON merge patch (RFC 7386) that sets the desired labels and taints, or null if nothing changes.
 * @param fromArguments are recorded, but never set: a network plugin may have removed its start-up taint on purpose
 */
export function labelPatch(
  node: KubernetesNode,
  desired: LabelsAndTaints,
  fromArguments: Marks = NO_MARKS,
): object | null {
  const records = {
    [MANAGED_MARKS_ANNOTATION]: { labels: Object.keys(desired.labels).sort(), taints: [...desired.taints] },
    [ARGUMENT_MARKS_ANNOTATION]: fromArguments,
  }
  const removable = (field: keyof Marks): string[] =>
    Object.keys(records)
      .flatMap((annotation) => readRecord(node, annotation)[field])
      .filter((mark) => !fromArguments[field].includes(mark))
  const changedRecords = Object.entries(records).filter(
    ([annotation, marks]) => !isDeepStrictEqual(readRecord(node, annotation), marks),
  )

  const labels: Record<string, string | null> = {}
  for (const label of removable('labels')) {
    if (!(label in desired.labels) && label in node.labels) labels[label] = null
  }
  for (const [label, value] of Object.entries(desired.labels)) {
    if (node.labels[label] !== value) labels[label] = value
  }

  const desiredTaintKeys = desired.taints.map(taintWithoutValue)
  const keptTaints = node.taints.filter((taint) => {
    const text = taintText(taint)
    if (desired.taints.includes(text)) return true
    return !removable('taints').includes(text) && !desiredTaintKeys.includes(taintWithoutValue(text))
  })
  const addedTaints = desired.taints.filter((text) => !keptTaints.some((taint) => taintText(taint) === text))

  const hasDesiredTaints = keptTaints.length === node.taints.length && addedTaints.length === 0
  const isRecordCurrent = changedRecords.length === 0
  const hasStaleExternalIp = hasFormerAddress(node)
  if (Object.keys(labels).length === 0 && hasDesiredTaints && isRecordCurrent && !hasStaleExternalIp) {
    return null
  }

  const annotations: Record<string, string | null> = {}
  for (const [annotation, marks] of changedRecords) {
    annotations[annotation] = isDeepStrictEqual(marks, NO_MARKS) ? null : JSON.stringify(marks)
  }
  if (hasStaleExternalIp) annotations[EXTERNAL_IP_ANNOTATION] = null

  if (hasDesiredTaints) return { metadata: { labels, annotations } }
  // A merge patch replaces the whole list of taints. Without the precondition, it could drop a taint added meanwhile.
  return {
    metadata: { labels, annotations, ...versionPrecondition(node) },
    spec: { taints: [...keptTaints, ...addedTaints.flatMap((text) => parseTaint(text) ?? [])] },
  }
}

/**
 * Whether the Node has an external IP that is no longer configured, as after moving an agent to another site. k3s does
 * not remove that IP, and load balancers would keep using it.
 */
function hasFormerAddress({ annotations }: KubernetesNode): boolean {
  const nodeArgs = annotations[NODE_ARGS_ANNOTATION] ?? ''
  // `nodeArgs` is the Node annotation in which k3s lists its flags. muster sets --node-ip, so a list without that flag
  // is incomplete and cannot prove that --node-external-ip is unset.
  return (
    EXTERNAL_IP_ANNOTATION in annotations &&
    nodeArgs.includes('--node-ip') &&
    !nodeArgs.includes('--node-external-ip')
  )
}

/** Updates the Node's external IP. k3s sets it only at startup, and DHCP may give the old IP to another machine. */
export async function setExternalIp(
  { name, annotations }: KubernetesNode,
  address: string | null,
  api: Pick<KubernetesApi, 'patchNode'>,
): Promise<boolean> {
  const isConfigured = annotations[NODE_ARGS_ANNOTATION]?.includes('--node-external-ip') === true
  if (!isConfigured || (annotations[EXTERNAL_IP_ANNOTATION] ?? null) === address) return false
  await api.patchNode(name, { metadata: { annotations: { [EXTERNAL_IP_ANNOTATION]: address } } })
  return true
}

const readRecord = (node: KubernetesNode, annotation: string): Marks =>
  managedRecordSchema.safeParse(jsonOrNull(node.annotations[annotation] ?? '')).data ?? NO_MARKS

export function parseTaint(text: string): Taint | null {
  const match = /^([^=:]+)(?:=([^:]*))?:(NoSchedule|PreferNoSchedule|NoExecute)$/.exec(text)
  const [, key, value, effect] = match ?? []
  if (key === undefined || effect === undefined) return null
  return value === undefined || value === '' ? { key, effect } : { key, value, effect }
}

const taintText = ({ key, value, effect }: Taint): string =>
  value === undefined || value === '' ? `${key}:${effect}` : `${key}=${value}:${effect}`
