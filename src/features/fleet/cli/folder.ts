/** Reads and checks everything that fleet.yaml refers to, before any site is contacted. */
import { existsSync } from 'node:fs'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { warningAdvice } from '../../../cli/config/change-settings.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { ARCHITECTURE, type FileToSend, filesToSend, readSignatures } from '../../../cli/rollout/upgrade.ts'
import type { ClusterContext, ClusterContexts } from '../../../cli/sites/contexts-file.ts'
import { ConfigError, type ConfigLocation } from '../../../config/config-error.ts'
import { decrypting } from '../../../config/reading/decrypting.ts'
import { type ClusterFiles, readClusterFiles } from '../../../config.ts'
import { HintedError } from '../../../core/base/hinted-error.ts'
import { withoutUndefined } from '../../../core/base/without-undefined.ts'
import { imageOf, type OsRelease } from '../../../core/plan/os.ts'
import { measure } from '../../../tools/disk-images/image-file.ts'
import { appSourceOf, isChartName } from '../../apps/cli/app-source.ts'
import { type GivenChart, pathInChart, valuesFrom } from '../../apps/cli/charts/chart-source.ts'
import type { GivenManifest } from '../../apps/cli/manifest-source.ts'
import { inNamespace, namespaceName } from '../../apps/cli/namespace.ts'
import { readApp } from '../../apps/cli/read-app.ts'
import { releaseOf } from '../core/guards.ts'
import { type AppEntry, type FleetFile, readFleetFile } from './fleet-file.ts'

export interface WantedApp {
  readonly name: string
  readonly namespace: string | undefined
  /** The app's entry in fleet.yaml: the site's own, if it has one. */
  readonly location: ConfigLocation
  /** A manifest already has the namespace in `placedText`, as far as that can be told without a cluster. */
  readonly source: GivenChart | (GivenManifest & { readonly placedText: string })
}

export interface WantedSite {
  readonly name: string
  readonly network: string
  readonly saved: ClusterContext
  readonly settings: ClusterFiles | null
  readonly image: { readonly release: OsRelease; readonly files: readonly FileToSend[] } | null
  readonly window: string | null
  readonly apps: readonly WantedApp[]
  readonly unchecked: readonly string[]
}

export interface Wave<Site> {
  readonly name: string
  readonly soakMs: number
  readonly sites: readonly Site[]
}

type KeyPath = readonly PropertyKey[]

export class FleetFolder {
  readonly #file: ReturnType<typeof readFleetFile>
  readonly #context: Context
  /** Sites share most files, so each is read, packaged or downloaded only once. */
  readonly #loaded = new Map<string, unknown>()

  constructor(path: string, context: Context) {
    this.#file = readFleetFile(/\.ya?ml$/.test(path) ? path : join(path, 'fleet.yaml'))
    this.#context = context
  }

  async waves({ all, faulty }: ClusterContexts): Promise<Wave<WantedSite>[]> {
    const { fleet } = this.#file
    const waves: Wave<WantedSite>[] = []
    for (const [index, wave] of fleet.waves.entries()) {
      const sites: WantedSite[] = []
      for (const [at, name] of wave.sites.entries()) {
        const saved = all.get(name)
        if (saved === undefined)
          throw (
            faulty.get(name) ??
            this.#error(
              ['waves', index, 'sites', at],
              `no context is called ${name}`,
              'correct the name, or run `muster context add`',
            )
          )
        sites.push(await this.#site(name, saved))
      }
      waves.push({ name: wave.name, soakMs: wave.soak ?? fleet.soak, sites })
    }
    const advice = waves.flatMap(({ sites }) => sites.flatMap(({ settings }) => settings?.advice ?? []))
    warningAdvice([...new Map(advice.map((each) => [each.message, each])).values()], this.#context)
    return waves
  }

  async #site(name: string, saved: ClusterContext): Promise<WantedSite> {
    const { fleet } = this.#file
    const own = Object.hasOwn(fleet.sites, name) ? fleet.sites[name] : undefined
    const under = ['sites', name]
    const settings = [
      ...this.#paths(['settings'], fleet.settings),
      ...this.#paths([...under, 'settings'], own?.settings),
    ]
    const apps: WantedApp[] = []
    for (const app of Object.keys({ ...fleet.apps, ...own?.apps }))
      apps.push(await this.#app(app, fleet.apps[app] ?? {}, own?.apps[app] ?? {}, under))
    return {
      name,
      saved,
      apps,
      network: own?.network ?? name,
      window: own?.window ?? fleet.window ?? null,
      unchecked: [...fleet.unchecked, ...(own?.unchecked ?? [])],
      image: await (own?.image
        ? this.#image([...under, 'image'], own)
        : this.#image(['image'], { ...fleet, signature: own?.signature ?? fleet.signature })),
      settings:
        settings.length === 0
          ? null
          : await this.#load(
              own?.settings.length ? [...under, 'settings'] : ['settings'],
              settings,
              () => decrypting(this.#context.io.env, () => settingsFrom(settings)).result,
            ),
    }
  }

  async #app(name: string, common: AppEntry, own: AppEntry, under: KeyPath): Promise<WantedApp> {
    const placeOf = (key: keyof AppEntry): KeyPath => [...(key in own ? under : []), 'apps', name, key]
    // A site's own path or URL has nothing to do with the repository of the common chart.
    const isReplaced = common.repo !== undefined && own.source !== undefined && !isChartName(own.source)
    const inherited = isReplaced
      ? {
          namespace: common.namespace,
          version: own.source?.startsWith('oci://') ? common.version : undefined,
        }
      : common
    const { source: given = '', namespace, values: _, ...rest }: AppEntry = { ...inherited, ...own }
    const options = { ...withoutUndefined(rest), directory: dirname(this.#file.document.file) }
    if (namespace !== undefined)
      await this.#load(placeOf('namespace'), namespace, () => namespaceName(namespace))
    const origin = await this.#load(placeOf('source'), [given, options], () => appSourceOf(given, options))
    const pin = origin.form === 'repository' ? 'version' : origin.form === 'url' ? 'checksum' : null
    if (pin !== null && rest[pin] === undefined)
      throw this.#error(
        placeOf('source'),
        `a download needs a ${pin}, so that all waves get the same content`,
        `add \`${pin}\``,
      )
    const source = await this.#load(placeOf('source'), [origin, namespace, options], async () => {
      const manifest = await readApp([origin], options, this.#context)
      if (!('text' in manifest)) return manifest
      const text = withLineFeeds(manifest.text)
      return { ...manifest, text, placedText: namespace ? inNamespace(text, namespace).text : text }
    })
    const values: string[] = []
    for (const [entry, above] of [
      [common, []],
      [own, under],
    ] as const) {
      const place = [...above, 'apps', name, 'values']
      for (const file of this.#paths(place, entry.values)) {
        if (!origin.isChart)
          throw this.#error(
            place,
            'only a Helm chart has values',
            'give the site a kustomize overlay as its `source`',
          )
        if (pathInChart(origin, { form: 'file', path: file }) !== null)
          throw this.#error(
            place,
            `${file} is inside the chart, which every site gets`,
            'move the file out of the chart’s folder',
          )
        values.push(
          await this.#load(place, file, () => valuesFrom({ form: 'file', path: file }, this.#context)),
        )
      }
    }
    // Without any values, a chart would keep its previous ones, and reverting the folder would not reset them.
    return {
      name,
      namespace,
      location: this.#file.document.place([...(Object.keys(own).length > 0 ? under : []), 'apps', name]),
      source: 'text' in source ? source : { ...source, values: values.length > 0 ? values : ['{}'] },
    }
  }

  async #image(
    place: KeyPath,
    { image = [], signature }: Pick<FleetFile, 'image' | 'signature'>,
  ): Promise<WantedSite['image']> {
    const [first] = image
    if (first === undefined) return null
    return await this.#load(place, [image, signature], async () => {
      const signatures = readSignatures(this.#paths(place.with(-1, 'signature'), signature), image)
      const name = basename(first.replace(/[?@].*/, ''))
      const downloads = image.flatMap((word, index) => imageOf(word, signatures[index] ?? null) ?? [])
      if (downloads.length === image.length) return { release: releaseOf(name, downloads), files: [] }
      if (image.some((word) => word.includes(':'))) throw unknownDigest()
      const words = image.map(
        (word) =>
          `${ARCHITECTURE.exec(word)?.[0] ?? ''}${this.#paths(place, [word.replace(ARCHITECTURE, '')])[0]}`,
      )
      const opened = await filesToSend(words, signatures, {})
      if (opened.some(({ file }) => file.form === 'container')) throw unknownDigest()
      const files = await Promise.all(
        opened.map(async (one) => ({ ...one, measured: await measure(one.file) })),
      )
      const images = files.map(({ measured: { sha256, size }, architectures: [arch = null], signature }) => ({
        digest: sha256,
        size,
        arch,
        source: null,
        signature,
      }))
      return { release: releaseOf(name, images), files }
    })
  }

  /** Resolves paths relative to the folder, and throws if one does not exist. */
  #paths(place: KeyPath, given: readonly string[] = []): string[] {
    return given.map((each, index) => {
      const path = isAbsolute(each) ? each : join(dirname(this.#file.document.file), each)
      if (existsSync(path)) return path
      throw this.#error(
        given.length > 1 ? [...place, index] : place,
        `${path} does not exist`,
        'write the path relative to fleet.yaml',
      )
    })
  }

  /** Calls `load` once for each input of a key, and adds the key's line to its error. */
  async #load<T>(place: KeyPath, input: unknown, load: () => T | Promise<T>): Promise<T> {
    const key = JSON.stringify([place.at(-1), input])
    try {
      if (!this.#loaded.has(key)) this.#loaded.set(key, await load())
      return this.#loaded.get(key) as T
    } catch (error) {
      throw error instanceof HintedError ? this.#error(place, error.message, error.hint) : error
    }
  }

  #error(place: KeyPath, message: string, hint: string): ConfigError {
    return new ConfigError([{ ...this.#file.document.place(place), message, hint }])
  }
}

/** Git may check the folder out with CRLF on one computer only, which must not count as a difference. */
const withLineFeeds = (yaml: string): string => yaml.replaceAll('\r\n', '\n')

const unknownDigest = (): UsageError =>
  new UsageError(
    'the digest of this image is unknown, so it cannot be compared with what a site runs',
    'name either disk or file system images, or downloads as URL@sha256:DIGEST with all 64 digits',
  )

function settingsFrom(files: readonly string[]): ClusterFiles {
  const read = readClusterFiles(files, {})
  if (read.unsaid.includes('k3s.manifests')) return read
  throw new UsageError(
    `distribution.manifests in ${files.join(' or ')} would replace the site’s apps`,
    'list the manifests under `apps`',
  )
}
