/** Classifies the errors of applying a manifest as transient or permanent, and removes secrets from their text. */
import { printableText, REDACTED, redactSecrets } from '../../core/base/redact.ts'
import { isRecord } from '../../host/base/files/json.ts'
import { type AppState, REASON_LENGTH_MAX } from './app-report.ts'
import type { DesiredObject, ManifestContent } from './manifest-content.ts'

/** Whether k3s or k0s has applied the current version of a manifest. */
export type ApplyVerdict =
  | { readonly kind: 'applied' }
  /** The manifest is not applied. The reason is null if no error is known yet. */
  | { readonly kind: 'missing'; readonly reason: string | null; readonly omission?: AppState['omission'] }

export interface ApplyRefusal extends Pick<AppState, 'omission'> {
  /** Kubernetes' unredacted error. */
  readonly reason: string
}

/** k3s' error for a change of an immutable field. It is transient, because k3s recreates the object when it retries. */
const REPLACED_ERROR = /DesiredSet - Replace Wait \S*, Kind=(\w+) (\S+) for +[^\s,]+/g
/** k3s' error for a kind whose CustomResourceDefinition no longer exists. */
const KIND_GONE_ERROR = /failed to list (\S*), Kind=(\w+) for +\S+: (?=the server could not find)/g
const TRANSIENT_ERROR =
  /failed calling webhook|conversion webhook|is being terminated|object is being deleted|the object has been modified|unable to handle the request|etcdserver:|connection refused|deadline exceeded|serviceaccount "[^"]*" not found/
const UNKNOWN_KIND_ERROR = /could not find the requested resource|no matches for kind/

/**
 * Whether an error from applying a manifest may be transient. Examples are a missing Namespace that the same manifest
 * creates, and a component that is still starting.
 */
export function mayBeTransient(reason: string, { objects }: ManifestContent): boolean {
  if (/ is invalid: |cannot be handled as/.test(reason)) return false

  const hasObject = (kind: string, name?: string): boolean =>
    objects.some((object) => object.kind === kind && (name === undefined || object.name === name))

  const namespace = /namespaces "([^"]*)" not found/.exec(reason)?.[1]
  if (namespace !== undefined) return hasObject('Namespace', namespace)

  // k3s cannot apply a manifest if an earlier version used a kind whose CRD has since been deleted. muster repairs this
  // automatically, so the error is transient unless the manifest still uses that kind.
  const goneKinds = [...reason.matchAll(KIND_GONE_ERROR)]

  const isUsedByManifest = ([, apiVersion, kind]: RegExpExecArray): boolean =>
    objects.some((object) => object.kind === kind && object.apiVersion === apiVersion)

  if (goneKinds.length > 0 && !goneKinds.some(isUsedByManifest)) return true
  if (UNKNOWN_KIND_ERROR.test(reason)) return hasObject('CustomResourceDefinition') || hasObject('HelmChart')
  return TRANSIENT_ERROR.test(reason) || reason.search(REPLACED_ERROR) >= 0
}

/** Redacts an error for the public status. Kubernetes' errors quote values, and sometimes whole objects or patches. */
export function redactApplyError(reason: string, { objects, parseError }: ManifestContent): string {
  const redacted = secretValues(objects).reduce(
    // Redact a short secret only where it is quoted, because it could also match part of an ordinary word.
    (text, value) =>
      value.length < 4 ? text.replaceAll(`"${value}"`, REDACTED) : text.replaceAll(value, REDACTED),
    simplifyK3sError(reason),
  )

  const singleLine = printableText(redacted)
    .replace(/\{(?:.*\}|.*$)/, '{…}')
    // Remove the colon after words such as `Secret` or `default/db-password` in Kubernetes' error. Otherwise
    // `redactSecrets` would read the text as `password: VALUE`, and hide a harmless word.
    .replace(/\w+ in version "[^"]*" cannot be handled as a \w+: /g, '')
    .replace(/(?<=^|, )([A-Z]\w+ [\w./-]+): /g, (prefix, object) =>
      redactSecrets(`${prefix}x`).endsWith('x') ? prefix : `${object}, `,
    )

  // Drop an unclosed quote, because a truncated error may end in the middle of a secret value.
  const balanced =
    singleLine.split('"').length % 2 === 0
      ? `${singleLine.slice(0, singleLine.lastIndexOf('"'))}…`
      : singleLine

  // If the manifest cannot be parsed, its secret values are unknown, so cut the error text at the first quotation mark.
  const displayed =
    parseError === null
      ? balanced
      : `${parseError} (${balanced.replace(/(?!'Kind')(?<!\w)["'`].*/, '…').trim()})`
  return redactSecrets(displayed).slice(0, REASON_LENGTH_MAX)
}

const simplifyK3sError = (k3sError: string): string =>
  k3sError
    .replace(/failed to (?:create|update) (\S+) \S*, Kind=(\w+) for +\S+: /g, '$2 $1: ')
    .replace(REPLACED_ERROR, '$1 $2 cannot be changed in place, so k3s deletes it and creates it anew')
    .replace(KIND_GONE_ERROR, 'the kind $2 of $1 is gone: ')

/** Returns the values of all Secrets, longest first: plain, base64-encoded, split into lines, and quoted as by Go. */
function secretValues(objects: readonly DesiredObject[]): string[] {
  const valuesOf = (map: unknown): string[] => (isRecord(map) ? Object.values(map).map(String) : [])
  const values = objects
    .filter(({ kind }) => kind === 'Secret')
    .flatMap(({ value }) => {
      const data = valuesOf(Reflect.get(value, 'data'))
      const plain = valuesOf(Reflect.get(value, 'stringData'))
      return [
        ...[...data, ...data.map((secret) => Buffer.from(secret, 'base64').toString())],
        ...[...plain, ...plain.map((secret) => Buffer.from(secret).toString('base64'))],
      ]
    })
    .flatMap((value) => [value, JSON.stringify(value).slice(1, -1), ...value.split('\n')])
  return [...new Set(values)].filter((value) => value.trim() !== '').sort((a, b) => b.length - a.length)
}
