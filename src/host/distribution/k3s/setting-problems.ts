/** Reports the owner's k3s settings that conflict with muster's, for `doctor`, `config check` and the daemon. */

import { join } from 'node:path'
import { errorText } from '../../../core/base/error-text.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { ClusterSettings } from '../../../core/base/settings.ts'
import {
  argumentConflicts,
  dropInConflicts,
  type K3sConflict,
  lostBootstrapSettings,
} from '../../../core/kubernetes/k3s-conflicts.ts'
import type { K3sRole } from '../../../core/kubernetes/k3s-flags.ts'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { readTextOrNull } from '../../base/files/read.ts'
import { unreadableConfiguration } from '../kubernetes/problems/kubernetes-problems.ts'
import { readLastStart } from '../kubernetes/start/last-start.ts'
import { K3S_CONFIG_HEADER } from './arguments.ts'
import { type DropIns, readDropIns } from './drop-ins.ts'
import { parseK3sConfigFile } from './parse-config-file.ts'
import { K3S_CONFIG_PATH } from './paths.ts'

interface CheckedMachine {
  readonly cluster: ClusterSettings
  readonly mayServe: boolean
  readonly interfaceName: string
  readonly stateDirectory: string
  readonly root?: string
}

/** Checks a machine without its daemon. An error keeps a cluster from forming. */
export function k3sSettingProblems(machine: CheckedMachine): HostProblem[] {
  const problems = findProblems(machine)
  // Only the daemon decides whether a machine that has already run k3s may keep a setting.
  const hasRun = readLastStart(join(machine.stateDirectory, 'k3s')) !== null
  return hasRun ? problems.map((problem) => ({ ...problem, severity: 'warning' })) : problems
}

function findProblems({ cluster, mayServe, interfaceName, root = '/' }: CheckedMachine): HostProblem[] {
  const { k3s: settings } = cluster
  if (cluster.distribution !== 'k3s' || settings === null) return []

  const configPath = join(root, K3S_CONFIG_PATH)
  const role = mayServe ? 'server' : 'agent'
  const dropIns = readDropIns(configPath)
  const meshInterface = cluster.vpnMode === 'none' ? null : interfaceName

  return [
    ...ROLES.flatMap((name) => argumentConflicts(settings, name).map((conflict) => refusal(conflict, name))),
    ...unreadableProblems(dropIns),
    ...dropInConflicts(dropIns.files, { settings, role, meshInterface }).map((conflict) =>
      refusal(conflict, role),
    ),
    ...ownConfigProblems(configPath, settings, role),
  ]
}

const ROLES = ['server', 'agent'] as const

/** Checks a config.yaml that muster did not write. It is an error if a new cluster would lose a setting for ever. */
export function ownConfigProblems(path: string, settings: KubernetesSettings, role: K3sRole): HostProblem[] {
  const text = readTextOrNull(path)
  if (text === null || text.startsWith(K3S_CONFIG_HEADER)) return []

  try {
    const file = parseK3sConfigFile(path, text)
    const lostSettings = role === 'server' ? lostBootstrapSettings(file, settings) : []
    if (lostSettings.length > 0) return [lostSettingsProblem(path, lostSettings)]
    return file.entries.length === 0 ? [] : [ignoredFileProblem(path)]
  } catch (error) {
    const hint = 'correct or remove the file, because it may have settings that a cluster cannot get later'
    return [{ ...unreadableConfiguration('k3s', path, errorText(error)).problem, hint }]
  }
}

const lostSettingsProblem = (path: string, flags: readonly string[]): HostProblem => ({
  code: 'k3s.setting-conflict',
  message: `muster replaces ${path}, so the cluster would form without ${flags.join(' and ')}, which cannot be added later`,
  hint: `add ${flags.join(' and ')} to muster.distribution.args on every machine, and restart muster. If you do not need them, remove them from the file`,
})

const ignoredFileProblem = (path: string): HostProblem => ({
  code: 'k3s.file-aside',
  severity: 'warning',
  message: `muster will move ${path} aside when it starts k3s, so its settings will have no effect`,
  hint: `copy the settings that you need into muster.distribution.args, or into a file in ${path}.d`,
})

export const unreadableProblems = ({ unreadable }: DropIns): HostProblem[] =>
  unreadable.map(({ path, reason }) => unreadableConfiguration('k3s', path, reason).problem)

function sourceOf({ origin }: K3sConflict, role: K3sRole): string {
  if (origin.kind === 'file') return origin.path
  const prefix = role === 'server' ? 'muster.distribution' : 'muster.distribution.agent'
  return origin.kind === 'argument' ? `${prefix}.args[${origin.index}]` : `${prefix}.env.${origin.name}`
}

export const refusal = (conflict: K3sConflict, role: K3sRole): HostProblem => ({
  code: conflict.kind === 'reserved' ? 'k3s.reserved-argument' : 'k3s.setting-conflict',
  message: `${sourceOf(conflict, role)}: ${conflict.message}`,
  hint: conflict.hint.replace('remove it', `remove ${conflict.flag} from ${sourceOf(conflict, role)}`),
})

/** Describes a conflict with which k3s already runs, and still starts. */
export function toleratedConflict(conflict: K3sConflict, role: K3sRole): HostProblem {
  const { message, hint } = refusal(conflict, role)
  const isShared = conflict.kind === 'cluster-wide'
  return {
    code: 'k3s.setting-conflict',
    severity: 'warning',
    message: isShared
      ? `${sourceOf(conflict, role)} sets ${conflict.flag}, so muster’s checks on other machines assume another value`
      : `${message}. muster still starts k3s with it, because it is already in use`,
    hint: isShared
      ? 'keep the file, and give every server the same one: k3s cannot change the ranges or the encryption of an existing cluster. Move any other flag to muster.distribution.args'
      : `${hint}, ${conflict.origin.kind === 'file' ? 'and restart k3s' : 'with `muster config edit`'}`,
  }
}
