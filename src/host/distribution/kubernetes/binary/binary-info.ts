/** Defines the static description of a k3s or k0s binary. */
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { ExitReason } from '../../service/exit-reason.ts'

export interface BinaryInfo {
  /** The distribution's name, which is also the binary's file name. */
  readonly kind: KubernetesKind
  readonly description: string
  readonly documentation: string
  /** The service names for each role, which match those of the official installers. */
  readonly services: Readonly<Record<NodeRole, string>>
  readonly unitType: Readonly<Record<NodeRole, 'notify' | 'exec'>>
  readonly versionArguments: readonly string[]
  readonly versionPattern: RegExp
  environment(paths: { readonly data: string }): Readonly<Record<string, string>>
  releaseName(architecture: string): string
  exitReason(output: string): ExitReason
  /** Matches the log output of a k3s that keeps running after its embedded etcd has stopped. Null for k0s. */
  readonly withoutEtcd: RegExp | null
}

export const parseBinaryVersion = ({ versionPattern }: BinaryInfo, output: string): string | null =>
  versionPattern.exec(output)?.[1] ?? null

export const fileHeader = ({ kind }: BinaryInfo): string =>
  `# Written by muster, which writes it again: settings of ${kind} belong into muster’s own file.`

export type NodeRole = 'server' | 'agent'
