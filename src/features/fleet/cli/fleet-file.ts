/** Parses fleet.yaml, and reports each mistake with its line. */
import * as z from 'zod'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { normalizeManifestName } from '../../../config/cluster/manifests.ts'
import { ConfigError, type ConfigIssue, REPORTED_KEYS_MAX } from '../../../config/config-error.ts'
import { EVENT_FORMATS } from '../../../config/local/event-keys.ts'
import { EXACT_VERSION } from '../../../config/manifest/chart-manifest.ts'
import { type ConfigFile, readConfigFile } from '../../../config/reading/config-files.ts'
import { ConfigDocument } from '../../../config/reading/document.ts'
import { WrittenYaml } from '../../../config/reading/written-yaml.ts'
import { parseDurationMs } from '../../../core/base/duration.ts'
import { nodeId } from '../../../core/base/ids.ts'
import { KEY_LABEL_LENGTH_MAX } from '../../../core/base/settings.ts'
import { maintenanceWindowSchema } from '../../../core/plan/os-schema.ts'
import type { FailureAllowance } from '../core/wave.ts'

const EXAMPLE_HINT = 'see the example in docs/fleet.md'

const text = z.string('must be a single value').min(1, 'must not be empty').max(2_048)

const oneOrManySchema = <Item extends z.ZodType>(item: Item) =>
  z.preprocess((value) => (Array.isArray(value) ? value : [value]), z.array(item))

const texts = oneOrManySchema(text)
const filesOrMaps = oneOrManySchema(z.union([text, z.looseObject({})], 'must be a path or a map'))
const duration = text
  .transform(parseDurationMs)
  .pipe(z.number('must be a duration such as 90s, 5m or 1h').min(0).max(86_400_000, 'must be at most 24h'))
const appName = text.refine(
  (name) => normalizeManifestName(name) === name,
  'is not a valid name: use up to 40 lowercase letters, digits and dashes',
)
const publicKey = text
  .regex(/^(reader:)?12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/, 'must be a public key from `muster operator list`')
  .transform((key) => nodeId(key.replace('reader:', '')))
const allowance = text
  .regex(/^(\d{1,6}|(100|\d\d?(\.\d+)?) ?%)$/, 'must be a number of sites, or a share such as 5%')
  .transform(
    (value): FailureAllowance => ({
      unit: value.endsWith('%') ? 'percent' : 'sites',
      amount: parseFloat(value),
    }),
  )

/** For an unknown key, the message is the suggestion that `toConfigIssues` shows as the hint. */
function mapSchema<Shape extends z.ZodRawShape>(shape: Shape, alternative = '') {
  const knownKeys = Object.keys(shape)
  return z.strictObject(shape, {
    error: (issue) =>
      issue.code === 'unrecognized_keys'
        ? didYouMeanHint(issue.keys[0] ?? '', knownKeys, 'keys here')
        : `must be a map with the keys ${knownKeys.join(', ')}${alternative}`,
  })
}

/** Accepts a map, or the word `none`, which becomes null. An empty value is a mistake, and must not remove anything. */
const mapOrNone = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.preprocess(
    (value) => (value === 'none' ? null : (value ?? '')),
    mapSchema(shape, ', or the word `none`').nullable(),
  )

const appSchema = mapOrNone({
  source: text.optional(),
  namespace: text.optional(),
  values: filesOrMaps.optional(),
  repo: text.optional(),
  version: text.regex(EXACT_VERSION, 'must be an exact version, such as 1.5.0').optional(),
  checksum: text.optional(),
})
export type AppEntry = NonNullable<z.infer<typeof appSchema>>

const sharedKeys = {
  settings: filesOrMaps.default([]),
  apps: z.record(z.string(), appSchema, 'must be a map with the apps’ names as keys').default({}),
  retire: oneOrManySchema(appName).default([]),
  unchecked: texts.default([]),
  image: texts.optional(),
  signature: texts.optional(),
  window: text.pipe(maintenanceWindowSchema).optional(),
  bucket: mapOrNone({
    url: text.optional(),
    region: text.optional(),
    credentials: text.optional(),
  }).optional(),
  webhook: mapOrNone({
    url_file: text.optional(),
    key_file: text.optional(),
    format: z.enum(EVENT_FORMATS, `must be one of ${EVENT_FORMATS.join(', ')}`).optional(),
  }).optional(),
  heartbeat: mapOrNone({ url_file: text.optional() }).optional(),
}

const siteSchema = mapSchema({ ...sharedKeys, network: text.optional() })
export type SiteEntry = z.infer<typeof siteSchema>

const waveSchema = mapSchema({
  name: text,
  sites: texts.refine(({ length }) => length > 0, 'must name a site'),
  soak: duration.optional(),
  max_failed: allowance.prefault('0'),
})

const fleetSchema = mapSchema({
  waves: z
    .array(waveSchema, 'must be a list such as `- {name: pilot, sites: [shop-1]}`')
    .min(1, 'must have a wave'),
  soak: duration.prefault('5m'),
  groups: z.record(z.string(), texts, 'must be a map with the groups’ names as keys').default({}),
  revoked: oneOrManySchema(publicKey).default([]),
  labels: z
    .record(
      publicKey,
      text.max(KEY_LABEL_LENGTH_MAX, `must have at most ${KEY_LABEL_LENGTH_MAX} characters`),
      'must be a map from public keys to labels',
    )
    .default({}),
  ...sharedKeys,
  sites: z.record(z.string(), siteSchema, 'must be a map with the sites’ names as keys').default({}),
})

export interface FleetFile {
  readonly fleet: z.infer<typeof fleetSchema>
  readonly document: ConfigDocument
  readonly writtenYaml: WrittenYaml
}

/** The keys that may be left without a value, for example because all their entries are commented out. */
const NULLABLE_KEYS: readonly string[] = ['sites', 'apps', 'groups', 'retire', 'revoked', 'labels']

export function readFleetFile(path: string): FleetFile {
  const errors: ConfigIssue[] = []
  const source = readConfigFile(path, false, errors)
  if (source === null) throw new ConfigError(errors)
  return parseFleetFile(source)
}

export function parseFleetFile(source: ConfigFile): FleetFile {
  const errors: ConfigIssue[] = []
  const document = ConfigDocument.parse(source, [], errors, EXAMPLE_HINT)

  // Read numbers as text, so that the site 012 and the version 1.10 keep their spelling.
  const entries = [...new Set(document?.topKeys())]
    .slice(0, REPORTED_KEYS_MAX)
    .map((key) => [key, document?.blockAsText(key, errors)] as const)
  if (document === null || errors.length > 0) throw new ConfigError(errors)

  const providedEntries = entries.filter(([key, value]) => value !== null || !NULLABLE_KEYS.includes(key))
  const { data: fleet, error } = fleetSchema.safeParse(Object.fromEntries(providedEntries), {
    reportInput: true,
  })
  const issues = fleet === undefined ? toConfigIssues(error, document) : nameIssues(fleet, document)
  if (fleet === undefined || issues.length > 0) throw new ConfigError(issues.slice(0, REPORTED_KEYS_MAX))
  return { fleet, document, writtenYaml: new WrittenYaml(source.text) }
}

function toConfigIssues({ issues }: z.ZodError, document: ConfigDocument): ConfigIssue[] {
  const unknownKeyIssues = issues.flatMap((issue) =>
    (issue.code === 'unrecognized_keys' ? issue.keys.slice(0, 1) : []).map((key) => ({
      ...document.locationOf([...issue.path, key]),
      message: 'unknown key',
      hint: issue.message,
    })),
  )

  // A mistyped key also causes a less helpful error about a missing key.
  if (unknownKeyIssues.length > 0) return unknownKeyIssues
  return issues.map(({ path, message, input }) => ({
    ...document.locationOf(path),
    message: input === undefined ? 'is missing' : message,
    hint: EXAMPLE_HINT,
  }))
}

function nameIssues(fleet: FleetFile['fleet'], document: ConfigDocument): ConfigIssue[] {
  const issues: ConfigIssue[] = []

  const addIssue = (path: readonly PropertyKey[], message: string, hint: string): void =>
    void issues.push({ ...document.locationOf(path), message, hint })

  const listedSites = new Set<string>()
  for (const [index, wave] of fleet.waves.entries()) {
    for (const [siteIndex, name] of wave.sites.entries()) {
      if (listedSites.has(name)) {
        addIssue(
          ['waves', index, 'sites', siteIndex],
          `${name} is listed twice`,
          'keep each site in one wave',
        )
      }
      listedSites.add(name)
    }
  }

  const isDefined = (name: string): boolean =>
    [fleet, ...Object.values(fleet.sites)].some(({ apps, retire }) => apps[name] || retire.includes(name))

  const checkApps = ({ apps, retire }: SiteEntry, parentPath: readonly string[]): void => {
    for (const [name, entry] of Object.entries(apps)) {
      const path = [...parentPath, 'apps', name]
      if (!appName.safeParse(name).success) {
        addIssue(path, 'is not a valid name', 'use up to 40 lowercase letters, digits and dashes')
      } else if (!isDefined(name)) {
        addIssue(path, 'leaves out an app that the folder does not have', 'correct its name')
      } else if (entry !== null && retire.includes(name)) {
        addIssue(path, 'is also listed under `retire`', 'remove one of the two entries')
      }
    }
  }

  checkApps(fleet, [])
  for (const [name, site] of Object.entries(fleet.sites)) checkApps(site, ['sites', name])
  return issues
}
