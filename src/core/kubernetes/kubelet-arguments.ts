/**
 * Finds the k3s and k0s arguments with which the kubelet refuses to start. It checks only what every supported release
 * refuses. An unknown flag is accepted, because each release adds and removes flags.
 */
import type { Explanation } from '../base/problem.ts'
import type { KubernetesKind } from '../base/settings.ts'
import { parseBoolean } from './k3s-settings.ts'
import { kubeletItems, LABELS_FLAG, TAINTS_FLAG } from './kubelet-flags.ts'
import { isLabelName, isLabelValue, isTaint, mayKubeletSetLabel, TAINT_SYNTAX } from './labels.ts'

export interface RefusedArgument extends Explanation {
  /** The argument's position in the list. */
  readonly index: number
}

/** Returns the first error of each argument. */
export function refusedKubeletArguments(kind: KubernetesKind, args: readonly string[]): RefusedArgument[] {
  const refusals = new Map<number, RefusedArgument>()
  for (const { flag, item, index } of kubeletItems(kind, args)) {
    const error = ITEM_CHECKS.get(flag)?.(item, flag) ?? null
    if (error !== null && !refusals.has(index)) refusals.set(index, { index, ...error })
  }
  return [...refusals.values()]
}

type ItemCheck = (item: string, flag: string) => Explanation | null

/** What a name or a value must look like. */
interface Syntax {
  readonly description: string
  accepts(text: string): boolean
}

const oneOf = (...names: string[]): Syntax => ({
  description: `one of ${names.join(', ')}`,
  accepts: (text) => names.includes(text),
})

const SIGNAL = oneOf(
  'memory.available',
  'allocatableMemory.available',
  'pid.available',
  ...['nodefs', 'imagefs', 'containerfs'].flatMap((disk) => [`${disk}.available`, `${disk}.inodesFree`]),
)
const RESOURCE = oneOf('cpu', 'memory', 'ephemeral-storage', 'pid')
const FEATURE: Syntax = { description: 'the name of a feature gate', accepts: (text) => /^\w+$/.test(text) }
const BOOLEAN: Syntax = { description: 'true or false', accepts: (text) => parseBoolean(text) !== null }

const NUMBER = '(?:\\d+\\.?\\d*|\\.\\d+)'
const QUANTITY_PATTERN = new RegExp(`^\\+?${NUMBER}(?:[KMGTPE]i|[numkMGTPE]|[eE][+-]?\\d+)?$`)
const PERCENTAGE_PATTERN = new RegExp(`^\\+?${NUMBER}%$`)
const DURATION_PATTERN = new RegExp(`^\\+?(?:0|(?:${NUMBER}(?:ns|us|µs|ms|s|m|h))+)$`)

const QUANTITY: Syntax = {
  description: 'a quantity such as 500m, 200Mi or 1G',
  accepts: (text) => QUANTITY_PATTERN.test(text),
}
const DURATION: Syntax = {
  description: 'a duration such as 30s or 1m30s',
  accepts: (text) => DURATION_PATTERN.test(text),
}
const THRESHOLD: Syntax = {
  description: 'a quantity above 0 such as 200Mi or 1G, or a percentage from 0% to 100%',
  accepts: (text) => {
    const amount = Number.parseFloat(text)
    return PERCENTAGE_PATTERN.test(text) ? amount <= 100 : QUANTITY.accepts(text) && amount > 0
  },
}
const RECLAIM: Syntax = {
  description: 'a quantity such as 200Mi or 1G, or a percentage above 0%',
  accepts: (text) => (PERCENTAGE_PATTERN.test(text) ? Number.parseFloat(text) > 0 : QUANTITY.accepts(text)),
}

/** Checks an item such as `memory=500Mi`. The kubelet ignores white space around the name and the value. */
const pairCheck =
  (nameSyntax: Syntax, separator: string, valueSyntax: Syntax, example: string): ItemCheck =>
  (item, flag) => {
    const refusal = `the kubelet does not start with ${JSON.stringify(item)} in ${flag}`
    const position = item.indexOf(separator)
    if (position === -1) {
      return {
        message: `${refusal}, which lacks a ${separator}`,
        hint: `separate each name from its value with ${separator}, such as ${flag}=${example}`,
      }
    }

    if (!nameSyntax.accepts(item.slice(0, position).trim())) {
      return { message: `${refusal}, whose name is invalid`, hint: `write ${nameSyntax.description}` }
    }
    if (!valueSyntax.accepts(item.slice(position + 1).trim())) {
      return { message: `${refusal}, whose value is invalid`, hint: `write ${valueSyntax.description}` }
    }
    return null
  }

/** The checks for the kubelet flags whose values are comma-separated lists. */
const ITEM_CHECKS: ReadonlyMap<string, ItemCheck> = new Map([
  [LABELS_FLAG, labelError],
  [TAINTS_FLAG, taintError],
  ['eviction-hard', pairCheck(SIGNAL, '<', THRESHOLD, 'memory.available<200Mi')],
  ['eviction-soft', pairCheck(SIGNAL, '<', THRESHOLD, 'memory.available<500Mi')],
  ['eviction-soft-grace-period', pairCheck(SIGNAL, '=', DURATION, 'memory.available=1m')],
  ['eviction-minimum-reclaim', pairCheck(SIGNAL, '=', RECLAIM, 'nodefs.available=1Gi')],
  ['feature-gates', pairCheck(FEATURE, '=', BOOLEAN, 'NAME=true')],
  ['kube-reserved', pairCheck(RESOURCE, '=', QUANTITY, 'memory=500Mi')],
  ['system-reserved', pairCheck(RESOURCE, '=', QUANTITY, 'memory=500Mi')],
])

function labelError(label: string): Explanation | null {
  const [rawName = '', ...valueParts] = label.split('=')
  const name = rawName.trim()
  if (!isLabelName(name) || !isLabelValue(valueParts.join('=').trim())) {
    return {
      message: `the kubelet does not start with the invalid label ${JSON.stringify(label)}`,
      hint: 'write name=value or example.org/name=value. A name or value has up to 63 letters, digits, dots, dashes and underscores, and begins and ends with a letter or digit',
    }
  }

  if (mayKubeletSetLabel(name)) return null
  return {
    message: `the kubelet does not start with the label ${name}, which a node may not set for itself`,
    hint: 'remove the argument, and put the label into distribution.rules, which can set any label',
  }
}

function taintError(taint: string): Explanation | null {
  // A trailing dash is the syntax for removing a taint, which the kubelet ignores.
  if (isTaint(taint) || taint.endsWith('-')) return null
  return {
    message: `the kubelet does not start with the invalid taint ${JSON.stringify(taint)}`,
    hint: `write ${TAINT_SYNTAX}`,
  }
}
