/** Reduces the objects of an app's version to digests of its ConfigMaps, Secrets and pod templates. */
import { valueAtPath } from '../../../config/manifest/object-checks.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import type { AppObject } from '../app-report.ts'
import { readerSchema, targetId, type VersionContent } from '../core/restarts.ts'

type DefinedObject = AppObject & { readonly value: unknown }

export const digestOf = (content: string | Buffer): string => sha256Hex(content).slice(0, 24)

export const isConfigObject = ({ group, kind }: AppObject): boolean =>
  group === '' && (kind === 'ConfigMap' || kind === 'Secret')

const isWorkload = ({ group, kind }: AppObject): boolean =>
  (group === '' || group === 'apps') && readerSchema.shape.kind.safeParse(kind).success

/** @param objects in the order in which they are applied */
export function versionContent(objects: readonly DefinedObject[], defaultNamespace: string): VersionContent {
  const idOf = (object: AppObject): string =>
    targetId({ ...object, namespace: object.namespace ?? defaultNamespace })

  // k3s applies all objects of one kind together, in the order in which the kinds first appear.
  const configsBefore = (kind: string): string[] => {
    const firstIndex = objects.findIndex((object) => object.kind === kind)
    return objects.slice(0, firstIndex).filter(isConfigObject).map(idOf)
  }

  // If an object is defined twice, the last definition wins.
  const configs = new Map(objects.filter(isConfigObject).map((object) => [idOf(object), object]))
  return {
    configs: [...configs].map(([id, object]) => ({ id, entries: digestEntries(object) })),
    templates: objects.filter(isWorkload).map((object) => ({
      id: idOf(object),
      defined: digestOf(
        JSON.stringify(
          valueAtPath(object.value, 'spec', 'template') ?? valueAtPath(object.value, 'spec') ?? null,
        ),
      ),
      follows: configsBefore(object.kind),
    })),
  }
}

/** Digests the decoded values, so that moving a value between `data` and `stringData` is no change. */
function digestEntries({ kind, value }: DefinedObject): string[] {
  const decode = (field: string, encoding: BufferEncoding): [string, Buffer][] =>
    Object.entries(valueAtPath(value, field) ?? {}).map(([key, text]) => [
      key,
      Buffer.from(String(text ?? ''), encoding),
    ])

  const [encodedField, plainField] = kind === 'Secret' ? ['data', 'stringData'] : ['binaryData', 'data']
  const values = new Map([...decode(encodedField, 'base64'), ...decode(plainField, 'utf8')])
  return [...values].map(([key, bytes]) => `${key}=${digestOf(bytes)}`)
}
