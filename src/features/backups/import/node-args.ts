/**
 * Finds out how an existing k3s was started. Each Node lists its arguments and config file options, without secrets:
 *
 *     k3s.io/node-args: '["server","--cluster-cidr","10.52.0.0/16","--secrets-encryption"]'
 *
 * etcd stores Nodes as protobuf, where this text has a length prefix, or as JSON if the API server is set to use it.
 */

import { BinaryReader } from '@bufbuild/protobuf/wire'
import * as z from 'zod'
import { type Flag, RESERVED_NAMES, reservedReason } from '../../../core/kubernetes/reserved-flags.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'

const NODE_ARGS_ANNOTATION = 'k3s.io/node-args'
const OPENING_BRACE = 0x7b
/** The protobuf tag of a map entry's value: field 2, length-delimited. */
const VALUE_TAG = 0x12
/** k3s writes this placeholder in place of a secret. */
const REDACTED_VALUE = '********'

export function parseServerArguments(nodes: readonly Uint8Array[]): readonly string[] | null {
  for (const bytes of nodes) {
    const [role, ...args] = argsSchema.parse(JSON.parse(readArgsAnnotation(Buffer.from(bytes)) ?? '[]'))
    if (role === 'server') return args
  }
  return null
}

function readArgsAnnotation(node: Buffer): string | null {
  if (node[0] === OPENING_BRACE) {
    return (
      nodeSchema.parse(JSON.parse(node.toString('utf8'))).metadata.annotations[NODE_ARGS_ANNOTATION] ?? null
    )
  }

  const valueOffset = node.indexOf(NODE_ARGS_ANNOTATION) + NODE_ARGS_ANNOTATION.length
  const hasAnnotation = valueOffset >= NODE_ARGS_ANNOTATION.length && node[valueOffset] === VALUE_TAG
  return hasAnnotation ? new BinaryReader(node.subarray(valueOffset + 1)).string() : null
}

const argsSchema = z.array(z.string())
const nodeSchema = z.object({
  metadata: z.object({ annotations: z.record(z.string(), z.string()).default({}) }),
})

/** The `distribution:` settings that the new cluster needs in order to use the imported datastore. */
export type NeededSettings = Partial<Pick<KubernetesSettings, 'flannel' | 'registry'>> & {
  readonly args?: readonly string[]
}

/**
 * Matches the k3s flags that are not copied from an imported cluster, because they are per machine, secret, or handled
 * differently by muster. Other flags are copied because the data may depend on them, as Service addresses depend on
 * --service-cidr.
 */
const EXCLUDED_FLAGS = /^(?:node-|etcd-|vpn-|write-kubeconfig|debug$|v$|vmodule$|log$|alsologtostderr$)/

export function neededSettings(serverArgs: readonly string[], isEncrypted: boolean): NeededSettings {
  const flags = parseRecordedFlags(serverArgs)
  const backend = flags.findLast(({ name }) => name === 'flannel-backend')?.value
  const isEncryptedByFlag = flags.some(({ name }) => name === 'secrets-encryption')

  const args = [
    ...flags
      .filter(
        ({ name, value }) =>
          !EXCLUDED_FLAGS.test(name) && reservedReason('k3s', name) === null && value !== REDACTED_VALUE,
      )
      .map(({ name, value }) => (value === null ? `--${name}` : `--${name}=${value}`)),
    ...(isEncrypted && !isEncryptedByFlag ? ['--secrets-encryption'] : []),
  ]

  return {
    ...(backend === 'host-gw' || backend === 'none' ? { flannel: backend } : {}),
    ...(flags.some(({ name, value }) => name === 'embedded-registry' && value !== 'false')
      ? { registry: true }
      : {}),
    ...(args.length > 0 ? { args } : {}),
  }
}

/** Returns the file paths in k3s' command-line arguments, such as an audit policy, except for logs and sockets. */
export const filesNamedInArgs = (args: readonly string[]): string[] => [
  ...new Set(
    args.flatMap((arg) => (/log-path=|\.sock$/.test(arg) ? [] : (/=(\/[^=,]+)$/.exec(arg)?.[1] ?? []))),
  ),
]

/**
 * Parses k3s' recorded arguments into flags. k3s records `--name=value` as two words, so any word that still contains
 * `=` is a value, even if it starts with dashes.
 */
function parseRecordedFlags(args: readonly string[]): Flag[] {
  const flags: Flag[] = []
  for (const [i, arg] of args.entries()) {
    const isName = (text: string): boolean => /^--?[A-Za-z][A-Za-z0-9-]*$/.test(text)
    if (!isName(arg)) continue
    const nextArg = args[i + 1]
    const name = arg.replace(/^-+/, '')
    flags.push({
      name: RESERVED_NAMES.k3s.shortFlags[name] ?? name,
      value: nextArg === undefined || isName(nextArg) ? null : nextArg,
    })
  }
  return flags
}
