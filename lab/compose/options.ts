/** The command line of `npm run test:compose`. */
import { flagsOf, UsageError } from '../../sim/campaign/flags.ts'
import { DISTRIBUTION_FLAGS, DISTRIBUTION_USAGE, type K3s, k3sOf } from '../machines/distribution.ts'

export type ComposeOptions =
  | { readonly kind: 'page'; readonly isShort: boolean; readonly isOfficial: boolean }
  /** `k3s` is null for etcd. */
  | { readonly kind: 'lab'; readonly k3s: K3s | null }

export const USAGE = `usage: npm run test:compose -- [--short] [--official]
       npm run test:compose -- --distribution etcd|k3s [--k3s-bin PATH]

The first runs docs/compose.md: on the fake k3s, or with K3S_BIN and K3S_IMAGES on the real one,
whose machines pull the images from a local registry.

  --short               of the faults only the kill
  --official            with this machine's Docker and kubectl, and k3s and all images from the internet

The second runs lab/compose.yaml with etcd, or lab/compose.k3s.yaml with k3s.

${DISTRIBUTION_USAGE.replace(' (default)', '')}`

const FLAGS = { ...DISTRIBUTION_FLAGS, short: { type: 'boolean' }, official: { type: 'boolean' } } as const

/** @throws UsageError */
export function parseOptions(args: readonly string[]): ComposeOptions {
  const { short = false, official = false, ...lab } = flagsOf(args, FLAGS)
  const k3s = k3sOf(lab)
  if (lab.distribution === undefined) return { kind: 'page', isShort: short, isOfficial: official }
  if (short || official) throw new UsageError('--short and --official do not go with --distribution')
  return { kind: 'lab', k3s }
}
