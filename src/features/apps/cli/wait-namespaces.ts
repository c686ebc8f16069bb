/** Waits for the deletion of a removed app's namespaces, because nothing can be applied to them until they are gone. */

import type { Context } from '../../../cli/framework/context.ts'
import { KEEP_WAITING, waitFor } from '../../../cli/framework/query-daemon.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { type TerminatingNamespace, WORKLOAD_ROUTES } from '../api.ts'
import type { AppObject } from '../app-report.ts'
import { type AppOptions, sanitizeIndentedLine } from './app-options.ts'

const POLL_INTERVAL_MS = 1_500
/** Kubernetes deletes no namespace while an aggregated API, such as metrics-server, is unavailable. */
const DISCOVERY_FAILURE = 'NamespaceDeletionDiscoveryFailure'

const isBlocked = ({ conditions }: TerminatingNamespace): boolean =>
  conditions.some(({ type }) => type === DISCOVERY_FAILURE)

export const namespacesAmong = (objects: readonly AppObject[]): string[] =>
  objects.filter(({ group, kind }) => group === '' && kind === 'Namespace').map(({ name }) => name)

/** Warns about the namespaces that remain, and returns their names. Returns null if the daemon cannot tell. */
export async function waitForNamespaces(
  deleted: readonly AppObject[],
  options: AppOptions,
  context: Context,
): Promise<string[] | null> {
  const names = namespacesAmong(deleted)
  if (names.length === 0) return []

  const routes = context.connect(options).routes(WORKLOAD_ROUTES)
  const deadline = context.io.timeout(parseDuration(options.timeout))
  let lastSeen: TerminatingNamespace[] | null = null
  const remaining = await waitFor({
    request: () => routes.terminatingNamespaces({ names: names.join() }, deadline),
    intervalMs: POLL_INTERVAL_MS,
    check({ namespaces }) {
      lastSeen = namespaces
      return namespaces.every(isBlocked) ? namespaces : KEEP_WAITING
    },
    stopSignal: deadline,
    onStop: () => lastSeen,
  })

  if (remaining === null) {
    context.printNote(
      `warning: muster cannot tell whether Kubernetes has finished deleting ${joinNames(names)}: see \`kubectl get namespaces\``,
    )
    return null
  }
  for (const namespace of remaining) {
    context.printNote(warningLines(namespace).map(sanitizeIndentedLine).join('\n'))
  }
  return remaining.map(({ name }) => name)
}

function warningLines(namespace: TerminatingNamespace): string[] {
  const { name, conditions } = namespace
  const hint = isBlocked(namespace)
    ? 'repair or delete the APIService that `kubectl get apiservices` shows as unavailable'
    : `wait for the objects that \`kubectl describe namespace ${name}\` lists, or remove their finalizers if their controller is gone`
  return [
    `warning: the namespace ${name} is still terminating, and nothing can be applied to it until it is gone`,
    ...conditions.map(({ type, message }) => `  ${type}: ${message}`),
    `  hint: ${hint}. Kubernetes then finishes the deletion`,
  ]
}
