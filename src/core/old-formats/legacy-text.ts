/**
 * Parses the message texts of releases up to 0.5.0, which have no typed fields for this information. Apart from
 * plan/rollout-reason.ts, no other code may match muster's own text.
 * The strings are copies, so that current messages can be reworded. @until 16
 */

/** Whether the error means an unknown route, which the remote API of those releases reported as forbidden. */
export const isOldUnknownRouteMessage = (message: string): boolean =>
  message.startsWith('this concerns only one machine')

/** A webhook's receiver has rate-limited the test event. 0.6.0 also lacks a field for this. @until 17 */
export const isOldRateLimitMessage = (message: string): boolean => / answers with 429\b/.test(message)

/** Returns the StatefulSet that a reason in an app's readiness report is about. */
export function statefulSetInOldReason(reason: string): { namespace: string; name: string } | null {
  const [, namespace, name] = /^StatefulSet ([\w.-]+)\/([\w.-]+):/.exec(reason) ?? []
  return namespace === undefined || name === undefined ? null : { namespace, name }
}

/** Whether an app's status reason says that its Helm job has failed. */
export const isOldHelmFailure = (reason: string | null): boolean =>
  reason?.startsWith('Helm failed: operators can see') === true

/** Returns what an app's status reason says is missing from an object: its name, or on k0s its namespace. */
export function omissionInOldReason(reason: string | null): 'name' | 'namespace' | undefined {
  if (reason?.includes('names no namespace')) return 'namespace'
  return reason?.includes('has no name') ? 'name' : undefined
}

/** Whether a command's answer says that no leader was found, or that the leader did not answer. */
export const isOldTimeoutAnswer = (message: string): boolean =>
  /^(the cluster had no leader for|no leader answered within) /.test(message)

/** Whether a machine's detail text in a rollout says that the machine waits for its maintenance window. */
export const isOldWindowWait = (detail: string | null): boolean =>
  detail?.includes('waits for its maintenance window') === true

/** Whether a server's problem says that etcd has reached its quota. */
export const isOldSpaceAlarm = (message: string): boolean =>
  message.includes('refuses writes (alarm NOSPACE)')

/** Whether a hint belongs to an upload that was refused because it had no signature. */
export const isOldSignatureHint = (hint: string): boolean => hint.includes('minisign')

/** Returns the path of the daemon's copy of an upload. 0.6.0 also lacks the typed field. @until 17 */
export const uploadPathInOldMessage = (message: string): string | undefined =>
  /\S*\/content\/[0-9a-f]{64}/.exec(message)?.[0]

/** Whether a server is missing from the list of backups only because the list was requested on an agent. */
export const isOldOnlyServersReason = (reason: string): boolean =>
  reason === 'only servers are told: ask there'

/** Whether a cluster history entry is about this machine. Its text used to begin with the machine's name. */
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
export const appInOldReason = (reason: string | null | undefined): string | undefined =>
  /^set ([^;]+)/.exec(reason ?? '')?.[1]

/** Whether the reason of a `config` command in the cluster history lists the manifests as changed. */
export const changesAppsInOldReason = (reason: string | null | undefined): boolean =>
  reason?.includes('distribution.manifests') === true

/** Whether the reason of a `config` command from a CLI up to 0.6.0 already lists the changed settings. @until 17 */
export const listsSettingsInOldReason = (reason: string | null): boolean =>
  reason?.startsWith('changed: ') === true
