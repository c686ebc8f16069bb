import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { ExitReason } from '../../service/exit-reason.ts'
import type { KubernetesPaths, NodeRole } from '../paths.ts'

export interface ProgramInfo {
  /** Also its file name. */
  readonly kind: KubernetesKind
  readonly description: string
  readonly documentation: string
  /** Units, as the official installers name them. */
  readonly services: Readonly<Record<NodeRole, string>>
  readonly unitType: Readonly<Record<NodeRole, 'notify' | 'exec'>>
  readonly versionArguments: readonly string[]
  readonly versionPattern: RegExp
  environment(paths: KubernetesPaths): Readonly<Record<string, string>>
  releaseName(architecture: string): string
  exitReason(output: string): ExitReason
  /** What it logs when it runs on without its etcd; null where it exits then. */
  readonly withoutEtcd: RegExp | null
}

export const versionIn = ({ versionPattern }: ProgramInfo, output: string): string | null =>
  versionPattern.exec(output)?.[1] ?? null

export const fileHeader = ({ kind }: ProgramInfo): string =>
  `# Written by muster, which writes it again: settings of ${kind} belong into muster’s own file.`
