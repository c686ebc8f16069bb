/**
 * Finds other Kairos providers, which would form a second cluster from the same cloud-config. provider-kairos is in
 * every *standard* image, and handles `p2p:` and enabled k3s or k0s blocks (provider-kairos: bootstrap.go). The
 * providers for k3s, RKE2, kubeadm and others handle `cluster:` (kairos-sdk: clusterplugin).
 */
import { join } from 'node:path'
import * as z from 'zod'
import { readDirectoryOrEmpty } from '../../base/files/read.ts'

/** The directories in which kairos-agent searches for providers. */
export const PROVIDER_DIRECTORIES: readonly string[] = [
  ...['system/providers', 'usr/local/system/providers'],
  ...['usr/local/sbin', 'usr/local/bin', 'usr/sbin', 'usr/bin', 'sbin', 'bin'],
]
const KAIROS_PROVIDER = 'agent-provider-kairos'
const DISTRIBUTIONS = ['k3s', 'k3s-agent', 'k0s', 'k0s-worker'] as const
const enabledSchema = z.object({ enabled: z.literal(true) })

export type CloudConfig = Readonly<Record<string, unknown>>

export const CLUSTER_BLOCKS: readonly string[] = ['muster', 'p2p', ...DISTRIBUTIONS, 'kubevip', 'cluster']

const listProviders = (root: string): readonly string[] =>
  PROVIDER_DIRECTORIES.flatMap((directory) =>
    readDirectoryOrEmpty(join(root, directory)).map((name) => `${directory}/${name}`),
  )

export const detectDistribution = (blocks: CloudConfig): string | null =>
  DISTRIBUTIONS.find((key) => enabledSchema.safeParse(blocks[key]).success) ?? null

/** Returns the path of an installed Kairos provider, other than muster, that would also act on this cloud-config. */
export function findOtherProvider(root: string, blocks: CloudConfig): string | null {
  const isForAnyProvider = isForKairos(blocks) || blocks.cluster !== undefined
  return isForAnyProvider ? findProviderPath(blocks, listProviders(root)) : null
}

export const findProviderPath = (blocks: CloudConfig, paths: readonly string[]): string | null =>
  paths.find((path) => {
    const name = path.slice(path.lastIndexOf('/') + 1)
    if (!name.startsWith('agent-provider-') || name === 'agent-provider-muster') return false
    return name === KAIROS_PROVIDER ? isForKairos(blocks) : blocks.cluster !== undefined
  }) ?? null

const isForKairos = (blocks: CloudConfig): boolean =>
  blocks.p2p !== undefined || detectDistribution(blocks) !== null

export const otherProviderProblem = (path: string): { readonly message: string; readonly hint: string } => ({
  message: `muster cannot start while another provider of Kairos (/${path}) is installed, because that provider would form a second cluster from the same cloud-config`,
  hint: 'use a *core* image, or remove that file when you build the image',
})
