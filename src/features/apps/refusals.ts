/** Kubernetes' refusals of a manifest: which of them pass, and how they are shown to anybody. */
import { printableText, REDACTED, redactSecrets } from '../../core/base/redact.ts'
import { REASON_MAX } from './app-report.ts'
import { isMap, type ManifestContent, type WantedObject } from './manifest-content.ts'

/** What an applier was seen to have done with the present text. */
export type Verdict =
  | { readonly kind: 'applied' }
  /** The reason is in Kubernetes' words, so it may quote the text. Null: none is known yet. */
  | { readonly kind: 'missing'; readonly reason: string | null }

/** k3s deletes such an object, reports that as an error, and creates it in its next round. */
export const REPLACED = 'cannot be changed in place, so k3s deletes it and creates it anew'

const FOR_NOW =
  /failed calling webhook|conversion webhook|is being terminated|object is being deleted|the object has been modified|unable to handle the request|etcdserver:|connection refused|deadline exceeded|serviceaccount "[^"]*" not found/
const NO_KIND = /could not find the requested resource|no matches for kind/

/** Whether a later try may succeed as it is: the manifest brings what is missing, or something is starting. */
export function mayPass(reason: string, { objects }: ManifestContent): boolean {
  if (/ is invalid: |cannot be handled as/.test(reason)) return false
  const has = (kind: string, name?: string): boolean =>
    objects.some((object) => object.kind === kind && (name === undefined || object.name === name))
  const namespace = /namespaces "([^"]*)" not found/.exec(reason)?.[1]
  if (namespace !== undefined) return has('Namespace', namespace)
  // Only a former text had that kind, and muster has k3s forget it.
  const gone = [...reason.matchAll(/the kind (\w+) of (\S+) is gone/g)]
  const isWanted = ([, kind, apiVersion]: RegExpExecArray): boolean =>
    objects.some((object) => object.kind === kind && object.apiVersion === apiVersion)
  if (gone.length > 0 && !gone.some(isWanted)) return true
  if (NO_KIND.test(reason)) return has('CustomResourceDefinition') || has('HelmChart')
  return FOR_NOW.test(reason) || reason.includes(REPLACED)
}

/** Kubernetes quotes values, and at times whole objects or patches. The status is open to everybody. */
export function shownReason(reason: string, { objects, fault }: ManifestContent): string {
  const struck = secretValues(objects).reduce(
    // A short value would also be found inside ordinary words.
    (text, value) =>
      value.length < 4 ? text.replaceAll(`"${value}"`, REDACTED) : text.replaceAll(value, REDACTED),
    reason,
  )
  const flat = printableText(struck)
    .replace(/\{(?:.*\}|.*$)/, '{…}')
    // The word after `Secret:` or `default/db-password:` would be taken for a secret, and struck out.
    .replace(/\w+ in version "[^"]*" cannot be handled as a \w+: /g, '')
    .replace(/(?<=^|, )([A-Z]\w+ [\w./-]+): /g, (about, object) =>
      redactSecrets(`${about}x`).endsWith('x') ? about : `${object}, `,
    )
  // A long answer is cut, perhaps in the middle of a value.
  const whole = flat.split('"').length % 2 === 0 ? `${flat.slice(0, flat.lastIndexOf('"'))}…` : flat
  // Nobody knows which parts of an unreadable text are secret.
  const shown = fault === null ? whole : `${fault} (${whole.replace(/(?!'Kind')(?<!\w)["'`].*/, '…').trim()})`
  return redactSecrets(shown).slice(0, REASON_MAX)
}

/** As written, decoded, line by line, and as Go quotes them. The longest come first. */
function secretValues(objects: readonly WantedObject[]): string[] {
  const valuesOf = (map: unknown): string[] => (isMap(map) ? Object.values(map).map(String) : [])
  const values = objects
    .filter(({ kind }) => kind === 'Secret')
    .flatMap(({ value }) => {
      const data = valuesOf(Reflect.get(value, 'data'))
      const plain = valuesOf(Reflect.get(value, 'stringData'))
      return [
        ...[...data, ...data.map((each) => Buffer.from(each, 'base64').toString())],
        ...[...plain, ...plain.map((each) => Buffer.from(each).toString('base64'))],
      ]
    })
    .flatMap((value) => [value, JSON.stringify(value).slice(1, -1), ...value.split('\n')])
  return [...new Set(values)].filter((value) => value.trim() !== '').sort((a, b) => b.length - a.length)
}
