/** Finds the apps and settings that `muster sites init` must not write. False positives are preferred to leaks. */

import { listArchiveFiles } from '../../../config/manifest/chart-archive.ts'
import { parseManifestValues } from '../../../config/manifest/read-manifest.ts'
import { containsSecrets } from '../../../config/reading/secrecy.ts'
import { redactSecrets } from '../../../core/base/redact.ts'
import { isRecord } from '../../../host/base/files/json.ts'
import { flattenFields, mentionsSecret, PATH_SEPARATOR } from '../../apps/cli/manifest-diff.ts'

/** Matches the paths of Kubernetes fields that name something, such as a Secret or a label, and hold no secret. */
const REFERENCE_PATH = new RegExp(
  [
    String.raw`\.(name|namespace|secretName|claimName|serviceAccountName|topologyKey|image|mountPath|subPath|\(order\))$`,
    String.raw`\.secret\.defaultMode$`,
    String.raw`\.(secretKeyRef|configMapKeyRef)\.key$`,
    String.raw`\.(tolerations|matchExpressions|items)\.\d+\.(key|path)$`,
  ].join('|'),
)
/** Matches the paths of Helm values, which may be secret under any name, and of data that is not text. */
const OPAQUE_PATH = /^\.(spec\.(set|values)|binaryData)(\.|$)/
/** Matches the JSON of a value that cannot be a secret. */
const EMPTY_VALUE = /^(true|false|null|""|\{\}|\[\])$/
/** Matches a URL with a login, also without a scheme, or with a query, which signed URLs have. */
const URL_WITH_CREDENTIALS = /:(\/\/)?[^\s/@]{1,256}@(?!sha\d+:)|:\/\/[^\s?]{1,2048}\?\S/

const looksLikeSecret = (text: string): boolean =>
  redactSecrets(text) !== text || URL_WITH_CREDENTIALS.test(text)

/** Returns the path of the first field whose name or value mentions a secret, or null. */
function findSecretField(document: unknown): string | null {
  for (const [rawPath, json] of flattenFields(document, '')) {
    const path = rawPath.replaceAll(PATH_SEPARATOR, '.')
    if (EMPTY_VALUE.test(json)) continue

    const text = [JSON.parse(json)].flat().join(' ')
    const isMentioned = !REFERENCE_PATH.test(path) && [path, text].some(mentionsSecret)
    if (isMentioned || OPAQUE_PATH.test(path) || looksLikeSecret(text)) return path.slice(1)
  }
  return null
}

/** Says where a manifest may have a secret, without quoting it. Returns null if it has none. */
export function findSecretInManifest(text: string): string | null {
  const objects = parseManifestValues(text)
  if (objects.some((object) => isRecord(object) && object.kind === 'Secret')) return 'it contains a Secret'

  const [path] = objects.flatMap((object) => findSecretField(object) ?? [])
  if (path !== undefined) return `its field ${path} may contain a secret`
  return text.match(/#.*/g)?.some((comment) => redactSecrets(comment) !== comment)
    ? 'one of its comments may contain a secret'
    : null
}

/** Like {@link findSecretInManifest}. Templates cannot be parsed, and the archives of subcharts are not opened. */
export function findSecretInChart(archive: Uint8Array): string | null {
  const file = listArchiveFiles(archive).find(({ path, body }) => {
    const text = body.toString()
    return path.endsWith('.tgz') || mentionsSecret(text) || looksLikeSecret(text)
  })
  return file === undefined ? null : `the chart’s file ${file.path} may contain a secret`
}

/** Whether the value of a key under `distribution`, such as `args`, `env` or `images`, may contain a secret. */
export function isSecretSetting(key: string, value: unknown): boolean {
  if (key === 'env') return findSecretField(value) !== null
  if (key === 'args' && Array.isArray(value) && containsSecrets({ args: value, env: {} })) return true
  return flattenFields(value, '').some(([, json]) => looksLikeSecret(json))
}
