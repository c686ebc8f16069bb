/** Finds the arguments, variables and drop-ins that hide or replace a k3s setting on which muster relies. */
import type { Explanation } from '../base/problem.ts'
import { BOOTSTRAP_FLAGS, bootstrapValue } from './bootstrap-flags.ts'
import type { K3sRole } from './k3s-flags.ts'
import {
  type Assignment,
  clusterK3sSettings,
  componentArgument,
  type K3sConfigFile,
  type K3sSettings,
  k3sSettings,
  type Mistake,
  type Origin,
  parseBoolean,
} from './k3s-settings.ts'
import { RESERVED_NAMES, reservedComponentReason, reservedReason } from './reserved-flags.ts'
import type { KubernetesSettings } from './settings.ts'

/**
 * - `reserved`: the flag decides the machine's identity or its cluster. k3s never starts with it.
 * - `managed`: muster sets the flag, or needs its default.
 * - `component`: the same, for an argument of etcd or of a Kubernetes component.
 * - `cluster-wide`: a drop-in sets a flag that every machine must know, and so must be in the cluster's settings.
 * - `misread`: k3s does not read the text as its author meant it.
 */
export interface K3sConflict extends Explanation {
  readonly kind: 'reserved' | 'managed' | 'component' | 'cluster-wide' | 'misread'
  readonly flag: string
  readonly value: string
  readonly origin: Origin
}

/** Checks the cluster's arguments and variables for one role. */
export function argumentConflicts(settings: KubernetesSettings, role: K3sRole): K3sConflict[] {
  const { assignments, mistakes } = clusterK3sSettings(settings, role)
  return [
    ...assignments.flatMap((assignment) => assignmentConflict(assignment) ?? []),
    ...mistakes.flatMap((mistake) => misreadConflict(mistake, settings[role].args) ?? []),
  ]
}

export interface DropInContext {
  readonly settings: KubernetesSettings
  readonly role: K3sRole
  /** The interface of the WireGuard mesh, or null if the cluster has no mesh. */
  readonly meshInterface: string | null
}

export function dropInConflicts(dropIns: readonly K3sConfigFile[], context: DropInContext): K3sConflict[] {
  const { settings, role } = context
  const machine = k3sSettings({ ...settings[role], role, files: dropIns })
  const cluster = clusterK3sSettings(settings, role)
  const isFromFile = ({ origin }: Assignment | Mistake): boolean => origin.kind === 'file'

  return [
    ...machine.assignments
      .filter((assignment) => isFromFile(assignment) && !isHarmless(assignment, context))
      .flatMap((assignment) => assignmentConflict(assignment) ?? []),
    ...CLUSTER_WIDE_FLAGS.filter((flag) => sharedValue(machine, flag) !== sharedValue(cluster, flag)).flatMap(
      (flag) => machine.effective(flag).filter(isFromFile).map(clusterWideConflict),
    ),
    ...machine.mistakes.filter(isFromFile).flatMap((mistake) => misreadConflict(mistake, []) ?? []),
  ]
}

/** Lists the settings of an owner's own config.yaml that a new cluster would lack, and could never get later. */
export function lostBootstrapSettings(file: K3sConfigFile, settings: KubernetesSettings): string[] {
  const own = k3sSettings({ role: 'server', args: [], files: [file] })
  const cluster = clusterK3sSettings(settings, 'server')

  return BOOTSTRAP_FLAGS.filter(
    (flag) =>
      own.value(flag) !== null &&
      cluster.value(flag) === null &&
      bootstrapValue(own, flag) !== bootstrapValue(cluster, flag),
  ).map((flag) => `--${flag}=${bootstrapValue(own, flag)}`)
}

/** The flags that muster also reads on other machines, which cannot see a server's files. */
const CLUSTER_WIDE_FLAGS: readonly string[] = [...BOOTSTRAP_FLAGS, 'disable-agent', 'flannel-external-ip']

function sharedValue(settings: K3sSettings, flag: string): string {
  const bootstrapFlag = BOOTSTRAP_FLAGS.find((name) => name === flag)
  return bootstrapFlag === undefined ? String(settings.isOn(flag)) : bootstrapValue(settings, bootstrapFlag)
}

const clusterWideConflict = (assignment: Assignment): K3sConflict => ({
  ...assignment,
  kind: 'cluster-wide',
  message: `--${assignment.flag} cannot be set here: every machine must know its value`,
  hint: `remove it, and add --${assignment.flag}=${assignment.value} to muster.distribution.args`,
})

/** Whether a drop-in only repeats muster's value, or sets a flag that muster leaves alone in this cluster. */
function isHarmless({ flag, value }: Assignment, { settings, role, meshInterface }: DropInContext): boolean {
  const { replaceArgs } = settings[role]
  switch (flag) {
    case 'flannel-iface':
      return replaceArgs || settings.flannel === 'none' || meshInterface === null || value === meshInterface
    case 'flannel-backend':
      return replaceArgs || value === settings.flannel
    case 'embedded-registry':
      return parseBoolean(value) === settings.registry
    case 'bind-address':
      return value === '0.0.0.0'
    case 'disable-scheduler':
    case 'rootless':
      return parseBoolean(value) === false
    default:
      return false
  }
}

function assignmentConflict(assignment: Assignment): K3sConflict | null {
  const { flag, value } = assignment
  const hint = 'remove it'

  const reason = reservedReason('k3s', flag)
  if (reason !== null) {
    const kind = Object.hasOwn(RESERVED_NAMES.k3s.flags, flag) ? 'reserved' : 'managed'
    return { ...assignment, kind, message: `--${flag} cannot be set here: ${reason}`, hint }
  }

  const { name } = componentArgument(value)
  const componentReason = reservedComponentReason(flag, name)
  if (componentReason === null) return null
  const message = `--${name} cannot be set here: ${componentReason}`
  return { ...assignment, kind: 'component', message, hint }
}

function misreadConflict(mistake: Mistake, args: readonly string[]): K3sConflict | null {
  const { flag, origin } = mistake
  const value = origin.kind === 'argument' ? (args[origin.index] ?? '') : ''
  const reserved =
    mistake.kind === 'no-value' ? assignmentConflict({ flag: flag ?? '', value: '', origin }) : null
  if (reserved !== null) return reserved

  const explanation = explainMistake(mistake, value)
  return explanation && { kind: 'misread', flag: flag ?? '', value, origin, ...explanation }
}

/** No message quotes a value, because a misplaced value may be a secret. */
function explainMistake({ kind, flag }: Mistake, argument: string): Explanation | null {
  const usualForm = 'write the argument in the form that k3s expects, such as --disable=traefik'
  switch (kind) {
    case 'ends-flags':
      if (flag !== null && argument !== '--') {
        return {
          message: `--${flag} takes no separate value, so k3s would ignore that value and all later arguments`,
          hint: `write --${flag}=${parseBoolean(argument) ?? true} as one item`,
        }
      }
      return {
        message:
          'must begin with -- and a name, or be the value of the item before it: k3s would ignore it and all later arguments',
        hint: usualForm,
      }
    case 'no-value':
      return { message: `--${flag} needs a value`, hint: `write --${flag}=VALUE` }
    case 'flag-as-value':
      return {
        message: `--${flag} needs a value, so k3s would take the next flag as that value`,
        hint: `write --${flag}=VALUE`,
      }
    case 'not-boolean':
      return { message: `--${flag} must be true or false`, hint: 'correct the value' }
    case 'bad-syntax':
      return { message: 'is not a valid flag', hint: usualForm }
    case 'unknown-flag':
      // The cluster may run a release of k3s that knows the flag. If not, k3s exits, and muster reports that.
      return null
  }
}
