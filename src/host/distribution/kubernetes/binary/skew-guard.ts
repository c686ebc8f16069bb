/** Replaces this machine's own k3s or k0s binary with the servers' version if their version rules it out. */
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { DataVersion } from '../../../../core/kubernetes/data-version.ts'
import type { KubernetesSettings } from '../../../../core/kubernetes/settings.ts'
import { chooseVersion, type SkewContext } from '../../../../core/kubernetes/version-skew.ts'
import { datastoreError } from '../../datastore-problems.ts'
import type { LastStart } from '../start/last-start.ts'
import type { Preparations, PreparedBinary } from './preparation.ts'

export interface Replacement {
  /** The settings whose binary must be obtained in place of the machine's own, if any. */
  readonly substitute: KubernetesSettings | null
  readonly prepared: PreparedBinary
}

/** Returns what to start for these settings in place of the machine's own binary, or null if that binary may start. */
export function findReplacement(
  kind: KubernetesKind,
  settings: KubernetesSettings,
  preparations: Pick<Preparations, 'result'>,
  previousStart: LastStart | null,
  context: SkewContext,
  data: DataVersion | null,
): Replacement | null {
  if (settings.version !== null || settings.artefacts.length > 0) return null
  const localBinary = preparations.result(settings).installedBinary
  if (localBinary === null) return null

  const lastVersion = previousStart && {
    version: previousStart.k3s,
    role: previousStart.role,
    isSubstitute: previousStart.isSubstitute === true,
  }
  const choice = chooseVersion(localBinary.version, lastVersion, context, data)
  switch (choice.kind) {
    case 'own':
      return null
    case 'wait':
      return { substitute: null, prepared: { installedBinary: null, problem: null } }
    case 'substitute': {
      const substitute = { ...settings, version: choice.version }
      return { substitute, prepared: preparations.result(substitute) }
    }
    case 'refuse': {
      const { problem } = datastoreError(
        `${kind}.wrong-version`,
        `${localBinary.path} is ${kind} ${localBinary.version}, more than one minor version from ${choice.serverVersion}, which another server runs`,
        `put ${kind} ${choice.serverVersion} at that path and restart muster, or boot the previous OS image. Then upgrade by one minor version at a time`,
      )
      return { substitute: null, prepared: { installedBinary: null, problem } }
    }
  }
}
