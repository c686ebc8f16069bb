/** Warns about `muster.dev/` keys that have no effect, in an object's metadata and in that of its templates. */
import { findIneffectiveKeys, POD_TEMPLATE } from '../../core/kubernetes/known-keys.ts'
import { isRecord } from '../../host/base/files/json.ts'
import type { ManifestIssue } from './kubernetes-yaml.ts'
import { arrayOrEmpty, POD_SPEC_PATHS, valueAtPath } from './object-checks.ts'

interface Described {
  /** The kind of the object that gets the metadata. */
  readonly kind: string
  /** The start of the text that names the metadata's place in the object. */
  readonly place: string
  readonly value: unknown
}

function withTemplates(value: unknown, kind: string): Described[] {
  const jobTemplate = valueAtPath(value, 'spec', 'jobTemplate')
  const podTemplates = [value, jobTemplate].map((parent) => valueAtPath(parent, 'spec', 'template'))
  const claimTemplates = [
    ...arrayOrEmpty(valueAtPath(value, 'spec', 'volumeClaimTemplates')),
    ...POD_SPEC_PATHS.flatMap((path) => arrayOrEmpty(valueAtPath(value, ...path, 'volumes'))).map((volume) =>
      valueAtPath(volume, 'ephemeral', 'volumeClaimTemplate'),
    ),
  ]

  return [
    { kind, place: '', value },
    { kind: 'Job', place: 'the Job template of ', value: jobTemplate },
    ...podTemplates.map((value) => ({ kind: POD_TEMPLATE, place: 'the pod template of ', value })),
    ...claimTemplates.map((value) => ({
      kind: 'PersistentVolumeClaim',
      place: 'a claim template of ',
      value,
    })),
  ]
}

function keysOf(value: unknown, field: string): string[] {
  const map = valueAtPath(value, 'metadata', field)
  return isRecord(map) ? Object.keys(map) : []
}

export function keyWarnings(
  object: unknown,
  { kind, name }: { readonly kind: string; readonly name: string },
  file: string,
): ManifestIssue[] {
  return withTemplates(object, kind).flatMap(({ kind: describedKind, place, value }) =>
    findIneffectiveKeys(describedKind, {
      labels: keysOf(value, 'labels'),
      annotations: keysOf(value, 'annotations'),
    }).map(({ subject, reason }) => ({
      message: `${file} has ${subject} on ${place}${kind.slice(0, 63)} ${name.slice(0, 253)}, where it has no effect`,
      hint: reason,
    })),
  )
}
