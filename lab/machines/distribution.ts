/** Options for a lab's distribution: etcd, the fake k3s, or a real k3s. */
import { accessSync, constants } from 'node:fs'
import { resolve } from 'node:path'
import { UsageError } from '../../sim/campaign/flags.ts'

export const DISTRIBUTION_FLAGS = { distribution: { type: 'string' }, 'k3s-bin': { type: 'string' } } as const

export const DISTRIBUTION_USAGE = `  --distribution KIND   etcd (default), or k3s
  --k3s-bin PATH        the k3s binary, for --distribution k3s; without it a fake takes its place`

export interface K3s {
  /** The path of the real k3s binary, or null to use the fake k3s. */
  readonly binary: string | null
  /** Whether the real k3s runs kubelets. This is opt-in, because few hosts can run containers inside lab machines. */
  readonly hasKubelets: boolean
}

/** Returns the k3s that the flags select, or null for etcd. Throws a UsageError for invalid flags. */
export function k3sOf(given: { readonly distribution?: string; readonly 'k3s-bin'?: string }): K3s | null {
  const { distribution = 'etcd', 'k3s-bin': binary } = given
  if (distribution !== 'etcd' && distribution !== 'k3s')
    throw new UsageError(`--distribution ${distribution}: must be etcd or k3s`)
  if (distribution === 'etcd') {
    if (binary !== undefined) throw new UsageError('--k3s-bin is for --distribution k3s')
    return null
  }
  if (binary === undefined) return { binary: null, hasKubelets: false }
  try {
    accessSync(binary, constants.X_OK)
  } catch {
    throw new UsageError(`--k3s-bin ${binary}: is no program`)
  }
  return { binary: resolve(binary), hasKubelets: process.env.K3S_NODES === '1' }
}
