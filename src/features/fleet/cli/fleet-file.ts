/** Parses fleet.yaml, and reports each mistake with its line. */
import * as z from 'zod'
import { nearest } from '../../../cli/framework/nearest.ts'
import { manifestName } from '../../../config/cluster/manifests.ts'
import { ConfigError, type ConfigIssue, REPORTED_KEYS_MAX } from '../../../config/config-error.ts'
import { EXACT_VERSION } from '../../../config/manifest/chart-manifest.ts'
import { ConfigDocument } from '../../../config/reading/document.ts'
import { durationMs } from '../../../core/base/duration.ts'
import { windowSchema } from '../../../core/plan/os-schema.ts'

const HINT = 'see the example in docs/fleet.md'

const text = z.string('must be a single value').min(1, 'must not be empty').max(2_048)
const texts = z.preprocess(
  (value) => (typeof value === 'string' ? [value] : value),
  z.array(text, 'must be a name or path, or a list of them'),
)
const duration = text
  .transform(durationMs)
  .pipe(z.number('must be a duration such as 90s, 5m or 1h').min(0).max(86_400_000, 'must be at most 24h'))

/** The message for an unknown key holds the known keys, from which `issuesOf` makes a suggestion. */
const mapOf = <Shape extends z.ZodRawShape>(shape: Shape) =>
  z.strictObject(shape, {
    error: ({ code }) =>
      `${code === 'unrecognized_keys' ? '' : 'must be a map with the keys '}${Object.keys(shape).join(', ')}`,
  })

const appSchema = mapOf({
  source: text.optional(),
  namespace: text.optional(),
  values: texts.optional(),
  repo: text.optional(),
  version: text.regex(EXACT_VERSION, 'must be an exact version, such as 1.5.0').optional(),
  checksum: text.optional(),
})
export type AppEntry = z.infer<typeof appSchema>

const shared = {
  settings: texts.default([]),
  apps: z.record(z.string(), appSchema, 'must be a map with the apps’ names as keys').default({}),
  unchecked: texts.default([]),
  image: texts.optional(),
  signature: texts.optional(),
  window: text.pipe(windowSchema).optional(),
}

const waveSchema = mapOf({
  name: text,
  sites: texts.refine(({ length }) => length > 0, 'must name a site'),
  soak: duration.optional(),
})

const fleetSchema = mapOf({
  waves: z
    .array(waveSchema, 'must be a list such as `- {name: pilot, sites: [shop-1]}`')
    .min(1, 'must have a wave'),
  soak: duration.prefault('5m'),
  ...shared,
  sites: z
    .record(
      z.string(),
      mapOf({ ...shared, network: text.optional() }),
      'must be a map with the sites’ names as keys',
    )
    .default({}),
})
export type FleetFile = z.infer<typeof fleetSchema>

export function readFleetFile(path: string): { fleet: FleetFile; document: ConfigDocument } {
  const errors: ConfigIssue[] = []
  const document = ConfigDocument.read(path, errors)
  // Read numbers as text, so that the site 012 and the version 1.10 keep their spelling.
  const entries = [...new Set(document?.topKeys())]
    .slice(0, REPORTED_KEYS_MAX)
    .map((key) => [key, document?.texts(key, errors)])
  if (document === null || errors.length > 0)
    throw new ConfigError(
      errors.map((error) => (/muster:|--config/.test(error.hint) ? { ...error, hint: HINT } : error)),
    )
  const { data: fleet, error } = fleetSchema.safeParse(
    Object.fromEntries(
      entries.filter(([key, value]) => value !== null || (key !== 'sites' && key !== 'apps')),
    ),
    { reportInput: true },
  )
  const issues = fleet === undefined ? issuesOf(error, document) : nameIssues(fleet, document)
  if (fleet === undefined || issues.length > 0) throw new ConfigError(issues.slice(0, REPORTED_KEYS_MAX))
  return { fleet, document }
}

function issuesOf({ issues }: z.ZodError, document: ConfigDocument): ConfigIssue[] {
  const unknown = issues.flatMap((issue) =>
    (issue.code === 'unrecognized_keys' ? issue.keys : []).map((key) => ({
      ...document.place([...issue.path, key]),
      message: 'unknown key',
      hint: nearest(key, issue.message.split(', '), 'keys here'),
    })),
  )
  // A mistyped key also causes a less helpful error about a missing key.
  if (unknown.length > 0) return unknown
  return issues.map(({ path, message, input }) => ({
    ...document.place(path),
    message: input === undefined ? 'is missing' : message,
    hint: HINT,
  }))
}

function nameIssues({ waves, sites, apps }: FleetFile, document: ConfigDocument): ConfigIssue[] {
  const issues: ConfigIssue[] = []
  const add = (path: readonly PropertyKey[], message: string, hint: string): void =>
    void issues.push({ ...document.place(path), message, hint })
  const listed = new Set<string>()
  for (const [index, wave] of waves.entries())
    for (const [at, name] of wave.sites.entries()) {
      if (listed.has(name))
        add(['waves', index, 'sites', at], `${name} is listed twice`, 'keep each site in one wave')
      listed.add(name)
    }
  const checkApps = (own: FleetFile['apps'], under: readonly string[]): void => {
    for (const [name, { source = apps[name]?.source }] of Object.entries(own)) {
      const path = [...under, 'apps', name]
      if (name === '' || manifestName(name) !== name)
        add(path, 'is not a valid name', 'use up to 40 lowercase letters, digits and dashes')
      else if (source === undefined) add(path, 'has no source', 'add `source`, or correct the app’s name')
    }
  }
  checkApps(apps, [])
  for (const [name, site] of Object.entries(sites)) {
    if (!listed.has(name))
      add(['sites', name], 'is in no wave', 'add the site to a wave, or correct its name')
    checkApps(site.apps, ['sites', name])
  }
  return issues
}
