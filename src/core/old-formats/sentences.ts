/**
 * Reads the sentences of releases up to 0.5.0, which lack typed fields for these facts. Apart from
 * plan/rollout-reason.ts, no other code may match muster's own text.
 * The strings are copies, so that current messages can be reworded. @until 16
 */

/** The remote API reported an unknown route as forbidden. */
export const isOldUnknownRouteMessage = (message: string): boolean =>
  message.startsWith('this concerns only one machine')

/** A webhook's receiver has rate-limited the test event. 0.6.0 also lacks a field for this. @until 17 */
export const isOldRateLimitMessage = (message: string): boolean => / answers with 429\b/.test(message)

/** Returns the StatefulSet that a reason in an app's readiness report is about. */
export function statefulSetInOldReason(reason: string): { namespace: string; name: string } | null {
  const [, namespace, name] = /^StatefulSet ([\w.-]+)\/([\w.-]+):/.exec(reason) ?? []
  return namespace === undefined || name === undefined ? null : { namespace, name }
}

/** The reason of an app whose Helm job has failed. */
export const isOldHelmFailure = (reason: string | null): boolean =>
  reason?.startsWith('Helm failed: operators can see') === true

/** The reason of an app with an object that lacks a name, or on k0s a namespace. */
export function omissionInOldReason(reason: string | null): 'name' | 'namespace' | undefined {
  if (reason?.includes('names no namespace')) return 'namespace'
  return reason?.includes('has no name') ? 'name' : undefined
}

/** The answer to a command for which no leader was found, or which the leader did not answer. */
export const isOldTimeoutAnswer = (message: string): boolean =>
  /^(the cluster had no leader for|no leader answered within) /.test(message)

/** The detail of a machine in a rollout. */
export const isOldWindowWait = (detail: string | null): boolean =>
  detail?.includes('waits for its maintenance window') === true

/** The problem that a server shares if etcd has reached its quota. */
export const isOldSpaceAlarm = (message: string): boolean =>
  message.includes('refuses writes (alarm NOSPACE)')

/** The hint of an upload that was refused for lack of a signature. */
export const isOldSignatureHint = (hint: string): boolean => hint.includes('minisign')

/** Returns the path of the daemon's copy of an upload. 0.6.0 also lacks the typed field. @until 17 */
export const uploadPathInOldMessage = (message: string): string | undefined =>
  /\S*\/content\/[0-9a-f]{64}/.exec(message)?.[0]

/** Why a server is missing from the list of backups on an agent. */
export const isOldOnlyServersReason = (why: string): boolean => why === 'only servers are told: ask there'

/** The text of an entry in the cluster history began with the name of its machine. */
export const isOldHistoryTextOf = (text: string, name: string): boolean => text.startsWith(`${name} `)

/** Returns the words of a firewall or mesh problem, which include the names of the machines that it concerns. */
export const namesInOldProblem = (code: string, message: string): string[] =>
  /^(firewall|mesh)\./.test(code) ? message.split(/[\s,:]+/) : []

/** Classifies an error in the output of `muster config check --json`. */
export function kindOfOldConfigError(message: string): 'unknown-key' | 'other-provider' | undefined {
  if (message === 'unknown key') return 'unknown-key'
  return message.includes('another provider of Kairos') ? 'other-provider' : undefined
}

/** Returns the app that a `manifest` command has applied, from the reason in the cluster history. */
export const appInOldReason = (why: string | null | undefined): string | undefined =>
  /^set ([^;]+)/.exec(why ?? '')?.[1]

/** Whether the reason of a `config` command in the cluster history lists the manifests as changed. */
export const changesAppsInOldReason = (why: string | null | undefined): boolean =>
  why?.includes('distribution.manifests') === true

/** Whether the reason of a `config` command from a CLI up to 0.6.0 already lists the changed settings. @until 17 */
export const listsSettingsInOldReason = (why: string | null): boolean => why?.startsWith('changed: ') === true
