/**
 * Reads the sentences of releases up to 0.5.0, which lack typed fields for these facts. No other code may match
 * muster's own text. The strings are copies, so that current messages can be reworded. @until 16
 */

/** The remote API reported an unknown route as forbidden. */
export const isOldUnknownRouteMessage = (message: string): boolean =>
  message.startsWith('this concerns only one machine')

/** Returns the StatefulSet that a reason in an app's readiness report is about. */
export function statefulSetInOldReason(reason: string): { namespace: string; name: string } | null {
  const [, namespace, name] = /^StatefulSet ([\w.-]+)\/([\w.-]+):/.exec(reason) ?? []
  return namespace === undefined || name === undefined ? null : { namespace, name }
}
