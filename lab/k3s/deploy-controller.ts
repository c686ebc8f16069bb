/**
 * k3s' deploy controller (pkg/deploy/controller.go), which runs on every server. Each file in
 * `server/manifests` has an Addon, which owns its objects and holds the checksum of the last text that was
 * applied whole. Objects and the Addon outlive their file.
 */
import { createHash } from 'node:crypto'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { scaled } from '../kubernetes/build-info.ts'
import { existing, kindOf, type ManifestObject, objectsIn, prune, write } from '../kubernetes/deploy.ts'
import { servedKinds } from '../kubernetes/discovery.ts'
import { goErrorText } from '../kubernetes/log.ts'
import {
  ADDONS,
  apiVersionOf,
  EVENTS,
  type Kube,
  KubeError,
  merge,
  type Objects,
} from '../kubernetes/objects.ts'

const SYSTEM = 'kube-system'
const GVKS = 'addon.k3s.cattle.io/gvks'
/** client-go drops the events about an object after a burst of 25, except for one in five minutes. */
const EVENT_BURST = 25
const EVENT_REFILL_MS = 300_000

const hashOf = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex')
const gvkOf = (apiVersion: string, kind: string): string =>
  `${apiVersion.includes('/') ? '' : '/'}${apiVersion}, Kind=${kind}`

/** The immutable fields. wrangler deletes an object if such a field changes (pkg/apply/reconcilers.go). */
const FIXED: Readonly<Record<string, (object: Readonly<Record<string, unknown>>) => unknown>> = {
  Job: ({ spec }) => Object(spec).template,
  Service: ({ spec }) => Object(spec).type,
  Secret: ({ type }) => type,
  Deployment: ({ spec }) => Object(spec).selector,
  DaemonSet: ({ spec }) => Object(spec).selector,
}

function mustReplace(old: Kube | null, next: ManifestObject): boolean {
  const fixed = FIXED[next.kind]
  return old !== null && fixed?.(next) !== undefined && !isDeepStrictEqual(fixed(old), fixed(next))
}

const NO_KIND = 'the server could not find the requested resource'

export class DeployController {
  readonly #objects: Objects
  readonly #directory: string
  readonly #node: string
  readonly #modified = new Map<string, number>()
  readonly #eventTokens = new Map<string, { readonly left: number; readonly at: number }>()
  /** k3s keeps listing every kind that the API server has ever served. */
  readonly #seenKinds = new Set<string>()
  /** After startup, checksums are ignored and every file is applied, until one pass succeeds. */
  #isForced = true

  constructor(objects: Objects, directory: string, node: string) {
    this.#node = node
    this.#objects = objects
    this.#directory = directory
  }

  async round(): Promise<void> {
    const names = existsSync(this.#directory)
      ? readdirSync(this.#directory, { recursive: true }).map(String)
      : []
    const errors: string[] = []
    for (const name of names.sort()) {
      if (!/^[^.].*\.(yaml|yml|json)$/i.test(basename(name)) || names.includes(`${name}.skip`)) continue
      const path = join(this.#directory, name)
      try {
        const { mtimeMs } = statSync(path)
        if (this.#isForced || this.#modified.get(path) !== mtimeMs) await this.#deploy(path)
        this.#modified.set(path, mtimeMs)
      } catch (error) {
        errors.push(`failed to process ${path}: ${goErrorText(error)}`)
      }
    }
    if (errors.length > 0) throw new Error(`Failed to process config: ${errors.join('\n')}`)
    this.#isForced = false
  }

  async #deploy(path: string): Promise<void> {
    const objects = this.#objects
    const [name = ''] = basename(path).split('.')
    const made = {
      apiVersion: apiVersionOf(ADDONS),
      kind: 'Addon',
      metadata: { name },
      spec: { source: path },
    }
    const addon =
      (await existing(objects, ADDONS, SYSTEM, name)) ?? (await objects.create(ADDONS, SYSTEM, made))
    const content = readFileSync(path)
    const checksum = hashOf(content)
    if (!this.#isForced && Object(addon.spec).checksum === checksum) return
    let wanted: ManifestObject[] | null = null
    try {
      wanted = objectsIn(content.toString())
      await this.#event(addon, 'Normal', 'ApplyingManifest', `Applying manifest at "${path}"`)
      await this.#apply(addon, wanted)
    } catch (error) {
      const [reason, doing] =
        wanted === null ? ['ParseManifestFailed', 'Parse'] : ['ApplyManifestFailed', 'Applying']
      await this.#event(
        addon,
        'Warning',
        reason,
        `${doing} manifest at "${path}" failed: ${goErrorText(error)}`,
      )
      throw error
    }
    await this.#event(addon, 'Normal', 'AppliedManifest', `Applied manifest at "${path}"`)
    const gvks = [...new Set(wanted.map(({ apiVersion, kind }) => gvkOf(apiVersion, kind)))].join(';')
    await objects.change(ADDONS, SYSTEM, name, (old) => ({
      ...old,
      metadata: { ...old.metadata, annotations: { [GVKS]: gvks } },
      spec: merge(old.spec, { checksum }),
    }))
  }

  /** Like wrangler, this continues after a rejected object and still prunes. */
  async #apply({ metadata }: Kube, wanted: readonly ManifestObject[]): Promise<void> {
    const objects = this.#objects
    const owner = {
      label: 'objectset.rio.cattle.io/hash',
      value: hashOf(metadata.name).slice(0, 40),
      applied: 'objectset.rio.cattle.io/applied',
      annotations: { 'objectset.rio.cattle.io/owner-name': metadata.name },
    }
    const kinds = await servedKinds(objects)
    const errors: string[] = []
    const gvks = new Set(metadata.annotations?.[GVKS]?.split(';'))
    for (const object of wanted) {
      const gvk = gvkOf(object.apiVersion, object.kind)
      gvks.add(gvk)
      const kind = kindOf(kinds, object)
      if (kind === undefined) {
        if (!this.#seenKinds.has(gvk)) errors.push(NO_KIND)
        continue
      }
      const namespace = kind.isNamespaced ? (object.metadata.namespace ?? 'default') : ''
      const { name } = object.metadata
      const key = namespace === '' ? name : `${namespace}/${name}`
      if (mustReplace(await existing(objects, kind, namespace, name), object)) {
        await objects.delete(kind, namespace, name)
        errors.push(`DesiredSet - Replace Wait ${gvk} ${key} for  ${SYSTEM}/${metadata.name}`)
        continue
      }
      try {
        await write(objects, kind, namespace, object, owner)
      } catch (error) {
        if (!(error instanceof KubeError)) throw error
        const verb = (await existing(objects, kind, namespace, name)) === null ? 'create' : 'update'
        errors.push(`failed to ${verb} ${key} ${gvk} for  ${SYSTEM}/${metadata.name}: ${error.message}`)
      }
    }
    for (const gvk of gvks) {
      const kind = kinds.find((each) => gvkOf(apiVersionOf(each), each.kind) === gvk)
      if (kind !== undefined) {
        this.#seenKinds.add(gvk)
        await prune(objects, kind, wanted, owner)
      } else if (this.#seenKinds.has(gvk))
        errors.push(`failed to list ${gvk} for  ${SYSTEM}/${metadata.name}: ${NO_KIND}`)
    }
    if (errors.length > 0) throw new Error(errors.join(', '))
  }

  /** Records an Event. A repeated Event increments the count of the existing object. */
  async #event({ metadata }: Kube, type: string, reason: string, message: string): Promise<void> {
    const now = performance.now()
    const key = `${metadata.uid} ${type}`
    const { left, at } = this.#eventTokens.get(key) ?? { left: EVENT_BURST, at: now }
    const tokens = Math.min(EVENT_BURST, left + (now - at) / scaled(EVENT_REFILL_MS))
    if (tokens < 1) return
    this.#eventTokens.set(key, { left: tokens - 1, at: now })
    const name = `${metadata.name}.${hashOf(`${process.pid} ${key} ${message}`).slice(0, 16)}`
    const lastTimestamp = new Date().toISOString().replace(/\.\d+Z$/, 'Z')
    if ((await existing(this.#objects, EVENTS, SYSTEM, name)) !== null) {
      await this.#objects.change(EVENTS, SYSTEM, name, (old) => ({
        ...old,
        count: Number(old.count) + 1,
        lastTimestamp,
      }))
      return
    }
    await this.#objects.create(EVENTS, SYSTEM, {
      metadata: { name },
      involvedObject: { kind: 'Addon', namespace: SYSTEM, name: metadata.name, uid: metadata.uid },
      source: { component: 'deploy', host: this.#node },
      type,
      reason,
      message,
      count: 1,
      firstTimestamp: lastTimestamp,
      lastTimestamp,
    })
  }
}
