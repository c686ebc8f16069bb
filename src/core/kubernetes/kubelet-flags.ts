/** Computes the flags that k3s or k0s passes to the kubelet because of the owner's arguments. */
import type { KubernetesKind } from '../base/settings.ts'
import { componentArgument, k3sSettings } from './k3s-settings.ts'
import { parseFlags } from './reserved-flags.ts'

/** One entry of a kubelet flag whose value is a comma-separated list. */
export interface KubeletItem {
  /** The kubelet's flag, such as `node-labels`. */
  readonly flag: string
  readonly item: string
  /** The position of the argument that passes it. */
  readonly index: number
  /** The k3s or k0s flag that passes it, such as `kubelet-arg`. */
  readonly via: string
}

export const LABELS_FLAG = 'node-labels'
export const TAINTS_FLAG = 'register-with-taints'

const KUBELET_FLAG_OF: ReadonlyMap<string, string> = new Map([
  ['node-label', LABELS_FLAG],
  ['node-taint', TAINTS_FLAG],
])

export const kubeletItems = (kind: KubernetesKind, args: readonly string[]): KubeletItem[] =>
  kind === 'k3s' ? k3sItems(args) : k0sItems(args)

const splitItems = (flag: string, value: string | null, index: number, via: string): KubeletItem[] =>
  (value ?? '')
    .split(',')
    .filter((item) => item !== '')
    .map((item) => ({ flag, item, index, via }))

function k3sItems(args: readonly string[]): KubeletItem[] {
  // A server accepts all of an agent's flags for the kubelet.
  const settings = k3sSettings({ role: 'server', args })
  if (settings.isOn('disable-agent')) return []

  return settings.assignments.flatMap(({ flag, value, origin }) => {
    const passed =
      flag === 'kubelet-arg' ? componentArgument(value) : { name: KUBELET_FLAG_OF.get(flag), value }
    if (passed.name === undefined || origin.kind !== 'argument') return []
    return splitItems(passed.name, passed.value, origin.index, flag)
  })
}

function k0sItems(args: readonly string[]): KubeletItem[] {
  const via = 'kubelet-extra-args'

  return args.flatMap((argument, index) => {
    const [, name, text = args[index + 1] ?? ''] = /^--?([a-z-]+)(?:=(.*))?$/.exec(argument) ?? []
    // Quoted text is skipped, because its meaning depends on how k0s splits it.
    if (name !== via || /['"]/.test(text)) return []
    return parseFlags(text.split(/\s+/), {}).flatMap((flag) => splitItems(flag.name, flag.value, index, via))
  })
}
