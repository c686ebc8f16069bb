/**
 * Validates the arguments and environment variables for k3s and k0s when the configuration is read. Otherwise a mistake
 * would surface only when Kubernetes starts, after the cluster has formed.
 */

import type { HostProblem } from '../../core/base/problem.ts'
import type { KubernetesKind } from '../../core/base/settings.ts'
import { argumentConflicts, type K3sConflict } from '../../core/kubernetes/k3s-conflicts.ts'
import type { K3sRole } from '../../core/kubernetes/k3s-flags.ts'
import { refusedKubeletArguments } from '../../core/kubernetes/kubelet-arguments.ts'
import { firstReservedFlag, firstReservedVariable } from '../../core/kubernetes/reserved-flags.ts'
import type { K3sArguments, KubernetesSettings } from '../../core/kubernetes/settings.ts'
import { type ConfigIssue, type ConfigLocation, describeValue, formatLocation } from '../config-error.ts'
import { withoutSecrets } from '../reading/secrecy.ts'

const ARGUMENT_LENGTH_MAX = 512

export function argumentError(argument: string): string | null {
  if (argument.length > ARGUMENT_LENGTH_MAX) return `has more than ${ARGUMENT_LENGTH_MAX} characters`
  // Reject control characters, because text after a line break would become a separate line in the service file.
  if (/\p{Cc}/u.test(argument)) {
    return 'contains a line break or another control character: write it on one line'
  }

  const flag = /^--?([A-Za-z][A-Za-z0-9-]*)\s/.exec(argument)?.[1]
  return flag === undefined
    ? null
    : `contains a space: write ${describeValue(`--${flag}=…`)}, or put the value into the next item`
}

export const variableError = (name: string): string | null =>
  /^[A-Za-z_][A-Za-z0-9_]{0,127}$/.test(name) ? null : 'is not a valid name for an environment variable'

export interface ArgumentLocations {
  argument(index: number): ConfigLocation
  variable(name: string): ConfigLocation
}

/**
 * Returns errors for malformed arguments, and for flags and variables that muster must set itself.
 * @param mayBeMember omits what a running cluster may have accepted, so that a machine with such a configuration can
 *   still join it. The preflight checks keep that machine from forming a new cluster.
 */
export function startArgumentErrors(
  kind: KubernetesKind,
  settings: KubernetesSettings,
  role: K3sRole,
  locations: ArgumentLocations,
  mayBeMember: boolean,
): ConfigIssue[] {
  const { args, env } = settings[role]
  const isError = ({ kind: conflictKind, origin }: K3sConflict): boolean =>
    conflictKind === 'reserved' ? origin.kind === 'argument' : conflictKind === 'managed' || !mayBeMember

  const errors =
    kind === 'k0s'
      ? k0sArgumentErrors(args, locations)
      : argumentConflicts(settings, role)
          .filter(isError)
          .map(({ origin, message, hint }) => ({ ...locationOf(origin, locations), message, hint }))

  // The list of reserved variables also has those of older releases.
  const variable = firstReservedVariable(kind, env)
  if (variable !== null) {
    const message = `cannot be set here: ${variable.why}`
    errors.push({ ...locations.variable(variable.name), message, hint: 'remove it' })
  }
  return errors
}

const locationOf = (origin: K3sConflict['origin'], locations: ArgumentLocations): ConfigLocation =>
  origin.kind === 'variable'
    ? locations.variable(origin.name)
    : locations.argument(origin.kind === 'argument' ? origin.index : 0)

function k0sArgumentErrors(args: readonly string[], locations: ArgumentLocations): ConfigIssue[] {
  const errors: ConfigIssue[] = []

  for (const [index, argument] of args.entries()) {
    const location = locations.argument(index)
    const previousArgument = args[index - 1] ?? ''
    if (!argument.startsWith('-') && !FLAG_WITHOUT_VALUE.test(previousArgument)) {
      const message = `must begin with --, or be the value of the item before it, not ${describeValue(argument)}`
      errors.push({
        ...location,
        message,
        hint: 'write the argument in the form that k0s expects, such as --disable-components=metrics-server',
      })
    }

    const flagArgs = argument === '--kubelet-extra-args' ? args.slice(index, index + 2) : [argument]
    const conflict = previousArgument === '--kubelet-extra-args' ? null : firstReservedFlag('k0s', flagArgs)
    if (conflict === null) continue
    const message = `--${conflict.name} cannot be set here: ${conflict.why}`
    errors.push({ ...location, message, hint: 'remove it' })
  }
  return errors
}

export function kubeletErrors(
  kind: KubernetesKind,
  args: readonly string[],
  locations: ArgumentLocations,
): ConfigIssue[] {
  // A template may be checked before it is rendered. Its placeholders get the warning `config.template`.
  const refusedArguments = refusedKubeletArguments(kind, args).filter(
    ({ message }) => !message.includes('{{'),
  )
  return refusedArguments.map(({ index, message, hint }) => ({ ...locations.argument(index), message, hint }))
}

export function secretArgumentWarnings(
  kind: KubernetesKind,
  roleArgs: Pick<K3sArguments, 'args' | 'env'>,
  locations: ArgumentLocations,
): HostProblem[] {
  const { args, env } = withoutSecrets(roleArgs)
  const secretVariables = Object.keys(env).filter((name) => env[name] !== roleArgs.env[name])
  const proxyVariables = secretVariables.filter(
    (name) => kind === 'k3s' && /^(https?|all)_proxy$/i.test(name),
  )

  const secretLocations = [
    ...args.flatMap((argument, index) =>
      argument === roleArgs.args[index] ? [] : [locations.argument(index)],
    ),
    ...secretVariables.flatMap((name) => (proxyVariables.includes(name) ? [] : [locations.variable(name)])),
  ]

  const warnings = secretLocations.map(
    (location): HostProblem => ({
      code: 'config.secret-in-plan',
      message: `${formatLocation(location)}: this value contains a secret, and every member of the cluster can read it`,
      hint:
        kind === 'k3s'
          ? 'keep the secret on the servers, in a file such as /etc/rancher/k3s/config.yaml.d/secrets.yaml (0600)'
          : 'keep the secret on the servers, in a file that the argument names',
    }),
  )
  return [...warnings, ...proxyVariables.map((name) => proxyPasswordWarning(name, locations))]
}

const proxyPasswordWarning = (name: string, locations: ArgumentLocations): HostProblem => ({
  code: 'config.secret-in-plan',
  message: `${formatLocation(locations.variable(name))}: every member can read this proxy password. k3s servers also copy their proxy into Helm jobs, which read-only keys can read`,
  hint: `move ${name} to /etc/default/muster on each machine, where it also applies to image pulls`,
})

const FLAG_WITHOUT_VALUE = /^--?[A-Za-z][A-Za-z0-9-]*$/
