/** Parses a manifest as Kubernetes tools do, and reports in advance what they would reject. */
import { isRecord } from '../../host/base/files/json.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { describeNonTextFile } from '../reading/config-files.ts'
import { findPasteArtifact, pasteMistakeHint } from '../reading/pasted-text.ts'
import { ciphertextError, embeddedFileWarnings, listScalars } from './ciphertext.ts'
import { keyWarnings } from './key-checks.ts'
import { type ManifestIssue, storedDocuments, yamlDocuments } from './kubernetes-yaml.ts'
import { objectWarnings, valueAtPath } from './object-checks.ts'

/** The size limit of a manifest. etcd accepts objects up to 1.5 MiB, and the largest CRD sets are about 4 MB. */
export const MANIFEST_BYTES_MAX = 8 * 1024 ** 2
export const MANIFEST_TOO_LARGE: ManifestIssue = {
  message: 'is larger than 8 MiB, the limit for one manifest',
  hint: 'split the file into several manifests at the --- separators',
}
/** Limits the number of warnings, because a generated file may repeat one mistake in every object. */
export const MANIFEST_WARNINGS_MAX = 10

export interface ManifestObject {
  readonly apiVersion: string
  readonly kind: string
  /** The namespace, or null if the object specifies none. */
  readonly namespace: string | null
  /** The object's name. A missing name is an empty string, and causes a warning. */
  readonly name: string
}

export type ManifestReading =
  | {
      readonly kind: 'manifest'
      /** The manifest in UTF-8 with Unix line endings, as k3s and k0s require. */
      readonly text: string
      /** The manifest's objects, with each `List` expanded into its items. */
      readonly objects: readonly ManifestObject[]
      readonly warnings: readonly ManifestIssue[]
    }
  | ({ readonly kind: 'error' } & ManifestIssue)

/** Parses and validates a manifest. `file` is the manifest's path or URL, and is the prefix of every message. */
export function readManifest(bytes: Uint8Array, file: string): ManifestReading {
  const refuse = (issue: ManifestIssue): ManifestReading => ({ kind: 'error', ...issue })
  if (bytes.length > MANIFEST_BYTES_MAX) {
    return refuse({ ...MANIFEST_TOO_LARGE, message: `${file} ${MANIFEST_TOO_LARGE.message}` })
  }

  const { text, brokenLine } = decodeText(bytes)
  if (text === null) {
    const [message, hint] = describeNonTextFile(bytes, brokenLine)
    return refuse({ message: `${file} ${message}`, hint })
  }

  const objects: ManifestObject[] = []
  // Check valid YAML for paste errors too, because no-break spaces in the indentation silently become part of a key.
  const warnings: ManifestIssue[] = [pasteError(text, file) ?? []].flat()
  let documentNumber = 0

  for (const document of yamlDocuments(text, file)) {
    if ('error' in document) {
      return refuse(wrongFileType(text, file) ?? pasteError(text, file) ?? document.error)
    }
    if (document.isMistakenForJson) warnings.push(notJsonWarning(file, document.line))
    warnings.push(...document.warnings.slice(0, MANIFEST_WARNINGS_MAX))
    if (document.value === null) continue

    documentNumber += 1
    for (const item of expandListItems(document.value)) {
      const encryptionError = ciphertextError(item, text, file)
      if (encryptionError !== null) return refuse(encryptionError)
      if (isKustomization(item)) return refuse(kustomizeError(file))

      const object = identifyManifestObject(item)
      if (object === null && isRecord(valueAtPath(item, 'services'))) return refuse(composeError(file))
      if (object === null) {
        return refuse(
          wrongFileType(text, file) ??
            pasteError(text, file) ??
            notAnObjectError(file, documentNumber, document.line),
        )
      }

      objects.push(object)
      warnings.push(...embeddedFileWarnings(item, file))
      warnings.push(...keyWarnings(item, object, file).slice(0, MANIFEST_WARNINGS_MAX))
      // Put HelmChart warnings first, because they can be about data loss and only the first MANIFEST_WARNINGS_MAX warnings are
      // shown.
      if (object.apiVersion === 'helm.cattle.io/v1') warnings.unshift(...objectWarnings(item, object, file))
      else if (warnings.length < MANIFEST_WARNINGS_MAX) warnings.push(...objectWarnings(item, object, file))
    }
  }

  if (documentNumber === 0) {
    return refuse({ message: `${file} is empty`, hint: 'add at least one Kubernetes object to the manifest' })
  }
  return { kind: 'manifest', text, objects, warnings: warnings.slice(0, MANIFEST_WARNINGS_MAX) }
}

/** Returns the complete objects of a manifest that {@link readManifest} has accepted. */
export const parseManifestValues = (text: string): unknown[] =>
  [...storedDocuments(text)].flatMap((document) => {
    if ('error' in document) throw new Error(document.error.message)
    return document.value === null ? [] : expandListItems(document.value)
  })

/** Warns if decrypted values are in objects that read-only keys can read, which are all objects except Secrets. */
export function secretExposureWarnings(
  text: string,
  secrets: readonly string[],
  file: string,
): ManifestIssue[] {
  if (secrets.length === 0) return []

  const secretValues = new Set(secrets)
  const exposingObjects = parseManifestValues(text).flatMap((value) => {
    const { apiVersion: _, kind, metadata, ...content } = isRecord(value) ? value : {}
    const readableFields = kind === 'Secret' ? [] : [content, valueAtPath(metadata, 'annotations')]
    if (!listScalars(readableFields).some((scalar) => secretValues.has(scalar))) return []
    return `${kind} ${valueAtPath(metadata, 'name')}`
  })

  if (exposingObjects.length === 0) return []
  return [
    {
      message: `${file} has decrypted values in ${exposingObjects.slice(0, MANIFEST_WARNINGS_MAX).join(', ')}, which read-only keys can read`,
      hint: 'keep secret values in a Secret',
    },
  ]
}

/** Expands any object with `items`, as Kubernetes does. Items inherit their kind from a list such as `PodList`. */
export function expandListItems(value: unknown): unknown[] {
  const items = valueAtPath(value, 'items')
  const kind = valueAtPath(value, 'kind')
  if (typeof kind !== 'string') return [value]
  if (!Array.isArray(items)) return kind === 'List' && items == null ? [] : [value]

  const inheritedFields = { apiVersion: valueAtPath(value, 'apiVersion'), kind: kind.replace(/List$/, '') }
  return items.map((item: unknown) => (typeof item === 'object' ? { ...inheritedFields, ...item } : item))
}

export function identifyManifestObject(value: unknown): ManifestObject | null {
  const stringAt = (...path: string[]): string | null => {
    const field = valueAtPath(value, ...path)
    return typeof field === 'string' && field !== '' ? field : null
  }

  const apiVersion = stringAt('apiVersion')
  const kind = stringAt('kind')
  if (apiVersion === null || kind === null) return null
  return {
    apiVersion,
    kind,
    namespace: stringAt('metadata', 'namespace'),
    name: stringAt('metadata', 'name') ?? '',
  }
}

const notJsonWarning = (file: string, line: number): ManifestIssue => ({
  message: `${file} has a document that begins with { at line ${line}: k3s parses that document as JSON, and rejects the whole manifest`,
  hint: 'remove the outer braces, and put each key on its own line',
})

const notAnObjectError = (file: string, documentNumber: number, line: number): ManifestIssue => ({
  message: `${file} lacks apiVersion or kind in document ${documentNumber}, from line ${line} on`,
  hint: 'a manifest must contain Kubernetes objects, as for `kubectl apply -f`; Helm values are not manifests',
})

/** Detects a kustomize file. A Flux Kustomization does not match, because it belongs to another API group. */
function isKustomization(value: unknown): boolean {
  const apiVersion = valueAtPath(value, 'apiVersion')
  if (typeof apiVersion === 'string') return apiVersion.startsWith('kustomize.config.k8s.io/')
  return valueAtPath(value, 'kind') === 'Kustomization' || Array.isArray(valueAtPath(value, 'resources'))
}

const kustomizeError = (file: string): ManifestIssue => ({
  message: `${file} is a file for kustomize, which k3s and k0s cannot apply directly`,
  hint: 'pass its folder to `muster app apply`, or render it with `kubectl kustomize DIRECTORY > app.yaml`',
})

const composeError = (file: string): ManifestIssue => ({
  message: `${file} is a Docker Compose file, which Kubernetes cannot run`,
  hint: 'convert it with `kompose convert --file FILE --out FOLDER/`, and check the result as described in docs/recipes.md, "Convert a Compose file"',
})

/**
 * Detects web pages, archives and Helm templates. Call this only for invalid files, because a valid manifest may
 * contain `{{` and would be mistaken for a Helm template.
 */
function wrongFileType(text: string, file: string): ManifestIssue | null {
  const fileStart = text.trimStart().slice(0, 64)
  const reason = /^(<[!?h]|PK|\{\\rtf)/i.test(fileStart) ? pasteMistakeHint(fileStart) : null
  if (reason !== null) return { message: `${file} is not a manifest`, hint: reason }

  if (!/\{\{-? *(\.(Values|Release|Chart)\b|include ")/.test(text)) return null
  return {
    message: `${file} is a Helm template, not a manifest`,
    hint: 'pass the chart’s folder or archive to `muster app apply`',
  }
}

/** Reports a Markdown code fence or a Unicode space. The text is not modified. */
export function pasteError(text: string, file: string): ManifestIssue | null {
  const artifact = findPasteArtifact(text)
  if (artifact === null) return null

  const line = text.slice(0, artifact.offset).split('\n').length
  return { message: `${file} has ${artifact.description} at line ${line}`, hint: artifact.hint }
}
