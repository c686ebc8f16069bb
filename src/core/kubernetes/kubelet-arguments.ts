/**
 * Finds the k3s and k0s arguments with which the kubelet refuses to start. It checks only what every supported release
 * refuses. An unknown flag is accepted, because each release adds and removes flags.
 */
import type { Explanation } from '../base/problem.ts'
import type { KubernetesKind } from '../base/settings.ts'
import { isLabelName, isLabelValue, isTaint, mayKubeletSetLabel, TAINT_SYNTAX } from './labels.ts'
import { type Flag, parseFlags } from './reserved-flags.ts'

export interface RefusedArgument extends Explanation {
  /** The argument's position in the list. */
  readonly index: number
}

export function refusedKubeletArguments(kind: KubernetesKind, args: readonly string[]): RefusedArgument[] {
  const hasNoKubelet = args.some((argument) => /^--?disable-agent(=true)?$/.test(argument))
  if (hasNoKubelet) return []

  return args.flatMap((argument, index) => {
    const [, name, value = args[index + 1]] = /^--?([a-z-]+)(?:=(.*))?$/.exec(argument) ?? []
    if (name === undefined || value === undefined) return []

    const [error] = kubeletFlags(kind, name, value).flatMap(flagErrors)
    return error === undefined ? [] : [{ index, ...error }]
  })
}

/** Returns the flags that the kubelet receives for one flag of k3s or k0s. */
function kubeletFlags(kind: KubernetesKind, name: string, value: string): Flag[] {
  switch (`${kind} --${name}`) {
    case 'k3s --node-label':
      return [{ name: 'node-labels', value }]
    case 'k3s --node-taint':
      return [{ name: 'register-with-taints', value }]
    case 'k3s --kubelet-arg':
      // With `name+=value` or `name-=value`, k3s adds the value to its own.
      return parseFlags([value.replace(/^(?:--)?([^=]*?)[+-]?=/, '--$1=')], {})
    case 'k0s --kubelet-extra-args':
      // Quoted text is not checked, because its meaning depends on how k0s splits it.
      return /['"]/.test(value) ? [] : parseFlags(value.split(/\s+/), {})
    default:
      return []
  }
}

type ItemCheck = (item: string, flag: string) => Explanation | null

const pairCheck =
  (separator: string, example: string): ItemCheck =>
  (item, flag) =>
    item.includes(separator)
      ? null
      : {
          message: `the kubelet does not start with ${JSON.stringify(item)} in ${flag}, which lacks a ${separator}`,
          hint: `separate each name from its value with ${separator}, such as ${flag}=${example}`,
        }

/** The checks for the kubelet flags whose values are comma-separated lists. */
const ITEM_CHECKS: ReadonlyMap<string, ItemCheck> = new Map([
  ['node-labels', labelError],
  ['register-with-taints', taintError],
  ['eviction-hard', pairCheck('<', 'memory.available<200Mi')],
  ['eviction-soft', pairCheck('<', 'memory.available<500Mi')],
  ['eviction-soft-grace-period', pairCheck('=', 'memory.available=1m')],
  ['eviction-minimum-reclaim', pairCheck('=', 'nodefs.available=1Gi')],
  ['feature-gates', pairCheck('=', 'NAME=true')],
  ['kube-reserved', pairCheck('=', 'memory=500Mi')],
  ['system-reserved', pairCheck('=', 'memory=500Mi')],
])

function flagErrors({ name, value }: Flag): Explanation[] {
  const check = ITEM_CHECKS.get(name)
  if (check === undefined || value === null) return []

  const items = value.split(',').filter((item) => item !== '')
  return items.flatMap((item) => check(item, name) ?? [])
}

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
