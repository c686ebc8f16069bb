/** Determines which sites fleet.yaml means, their waves, and which of its entries apply to each site. */

import { distance } from 'fastest-levenshtein'
import { didYouMeanHint } from '../../../cli/framework/did-you-mean.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import type { ClusterContext, ClusterContexts } from '../../../cli/sites/contexts-file.ts'
import type { KeyPath } from '../../../config/reading/written-yaml.ts'
import { type Groups, isPattern, selectsSite, sitesByWave } from '../core/selection.ts'
import type { SiteEntry } from './fleet-file.ts'
import type { FolderReader } from './folder-reader.ts'
import type { Wave } from './waves.ts'

/** The top level of fleet.yaml, or one entry under `sites`. */
export interface Layer {
  readonly entry: SiteEntry
  readonly path: KeyPath
}

export interface LayoutSite {
  readonly name: string
  /** The site's context, or the reason why it has none. */
  readonly savedContext: ClusterContext | Error
  /** The top level, then the matching groups and patterns in the file's order, and last the site's own entry. */
  readonly layers: readonly Layer[]
}

export interface Layout {
  readonly waves: readonly Wave<LayoutSite>[]
  readonly groups: Groups
  /** The contexts that are in no wave. */
  readonly unassignedContexts: readonly string[]
}

type LayoutReader = Pick<FolderReader, 'file' | 'configError'>

export function buildLayout(
  reader: LayoutReader,
  { byName: validContexts, invalidEntries: invalidContexts }: ClusterContexts,
): Layout {
  const { fleet, writtenYaml } = reader.file
  const contexts = [...validContexts.keys(), ...invalidContexts.keys()]
  const groups = new Map(Object.entries(fleet.groups))
  const selectors = fleet.waves.map(({ sites }) => sites)
  const entries = writtenYaml.keysAt(['sites'])

  // A wave or group can name a site before it has a context, or after its context was removed.
  const namedSites = [...selectors, ...groups.values()]
    .flat()
    .filter((selector) => !isPattern(selector) && !groups.has(selector))
  const names = sitesByWave(selectors, [...new Set([...contexts, ...namedSites])], groups)
  const sitesInWaves = names.flat()

  const buildLayoutSite = (name: string): LayoutSite => {
    const saved = validContexts.get(name) ?? noContextError(name, invalidContexts.get(name))
    const sharedKeys = entries.filter((key) => key !== name && selectsSite(key, name, groups))
    const keys = entries.includes(name) ? [...sharedKeys, name] : sharedKeys
    const siteLayers = keys.flatMap((key) =>
      fleet.sites[key] ? [{ entry: fleet.sites[key], path: ['sites', key] }] : [],
    )
    return { name, savedContext: saved, layers: [{ entry: fleet, path: [] }, ...siteLayers] }
  }

  const waves = fleet.waves.map(({ name, soak = fleet.soak, max_failed: allowance }, index) => ({
    name,
    soakMs: soak,
    allowance,
    sites: (names[index] ?? []).map(buildLayoutSite),
  }))
  return { waves, groups, unassignedContexts: contexts.filter((name) => !sitesInWaves.includes(name)) }
}

function noContextError(name: string, invalid: Error | undefined): CliError {
  if (invalid !== undefined) {
    return new CliError('MUSTER_E_CONTEXTS', invalid.message, 'correct the contexts file')
  }
  const hint = 'run `muster context add`, or correct or remove the name in fleet.yaml'
  return new CliError('MUSTER_E_CONTEXTS', `no context is called ${name}`, hint, { isMissing: true })
}

/**
 * Throws for a mistake in the names, because a command must affect only the clusters that the user meant (rule 24 of
 * docs/protocol.md). Returns the names and patterns that match no site.
 */
export function checkLayout(
  layout: Layout,
  reader: LayoutReader,
  { byName: validContexts, invalidEntries: invalidContexts }: ClusterContexts,
): string[] {
  const { waves, groups, unassignedContexts } = layout
  const contexts = [...validContexts.keys(), ...invalidContexts.keys()]
  checkGroups(groups, contexts, reader)
  checkGroupMembers(groups, contexts, reader)
  checkWaveMembers(groups, contexts, reader)

  const { fleet, writtenYaml } = reader.file
  const sitesInWaves = waves.flatMap(({ sites }) => sites.map(({ name }) => name))
  const selectors = new Set([...fleet.waves.map(({ sites }) => sites), ...groups.values()].flat())
  const unmatched = [...selectors].filter(
    (selector) => !selectsAny(selector, [...sitesInWaves, ...unassignedContexts], groups),
  )

  for (const key of writtenYaml.keysAt(['sites'])) {
    if (selectsAny(key, sitesInWaves, groups) || unmatched.includes(key)) continue
    if (selectsAny(key, unassignedContexts, groups)) {
      throw reader.configError(['sites', key], 'is in no wave', 'add the site to a wave')
    }
    const hint = `${didYouMeanHint(key, sitesInWaves, 'sites')}. If the site has no context yet, list its name in a wave too`
    throw reader.configError(['sites', key], 'is in no wave, and matches no context', hint)
  }
  return unmatched
}

const selectsAny = (selector: string, names: readonly string[], groups: Groups): boolean =>
  groups.has(selector) || names.some((name) => selectsSite(selector, name, groups))

function checkGroups(groups: Groups, contexts: readonly string[], reader: LayoutReader): void {
  for (const [group, members] of groups) {
    if (contexts.includes(group) || isPattern(group)) {
      throw reader.configError(['groups', group], 'is also a context or a pattern', 'rename the group')
    }
    const nestedGroupIndex = members.findIndex((member) => groups.has(member))
    if (nestedGroupIndex < 0) continue
    const path = reader.file.writtenYaml.itemPath(['groups', group], nestedGroupIndex)
    throw reader.configError(path, 'a group cannot contain a group', 'list its sites')
  }
}

/** A mistyped member would cost the real site its group's entry, or its place in the group's wave. */
function checkGroupMembers(groups: Groups, contexts: readonly string[], reader: LayoutReader): void {
  for (const [group, members] of groups) {
    const candidates = contexts.filter((name) => !members.includes(name))
    for (const [index, member] of members.entries()) {
      if (selectsAny(member, contexts, groups) || hasEntry(member, reader)) continue
      const suggestion = similarName(member, candidates)
      if (suggestion !== undefined || hasEntry(group, reader)) {
        throw typoError(
          reader.file.writtenYaml.itemPath(['groups', group], index),
          member,
          suggestion,
          reader,
        )
      }
    }
  }
}

/** A mistyped name would move the real site to another wave, or leave it without the release. */
function checkWaveMembers(groups: Groups, contexts: readonly string[], reader: LayoutReader): void {
  const { fleet, writtenYaml } = reader.file
  const listedNames = fleet.waves.flatMap(({ sites }) => sites)
  const candidates = [...contexts, ...groups.keys()].filter((name) => !listedNames.includes(name))
  const unusedGroups = candidates.filter((name) => groups.has(name) && !hasEntry(name, reader))

  for (const [wave, { sites }] of fleet.waves.entries()) {
    for (const [index, name] of sites.entries()) {
      if (selectsAny(name, contexts, groups)) continue
      // If the typo is in a group's definition, the wave and the entry agree with each other.
      const group = similarName(name, unusedGroups)
      if (group !== undefined) {
        throw reader.configError(
          ['groups', group],
          `is unused, but a wave lists ${name}`,
          'correct one of the two names',
        )
      }
      if (hasEntry(name, reader)) continue
      const suggestion = similarName(name, candidates)
      if (suggestion !== undefined) {
        throw typoError(writtenYaml.itemPath(['waves', wave, 'sites'], index), name, suggestion, reader)
      }
    }
  }
}

/** An entry under `sites` confirms a name that has no context, because a typo is unlikely to occur twice. */
const hasEntry = (name: string, { file }: LayoutReader): boolean => Object.hasOwn(file.fleet.sites, name)

/** Two swapped characters count as two edits. */
const TYPO_EDITS_MAX = 2

function similarName(typedName: string, names: readonly string[]): string | undefined {
  if (isPattern(typedName)) return undefined
  const editsTo = (name: string): number => distance(typedName.toLowerCase(), name.toLowerCase())
  const similar = names.filter((name) => editsTo(name) <= TYPO_EDITS_MAX)
  return similar.sort((a, b) => editsTo(a) - editsTo(b))[0]
}

function typoError(
  path: KeyPath,
  typedName: string,
  suggestion: string | undefined,
  reader: LayoutReader,
): Error {
  const correction = suggestion === undefined ? 'correct the name.' : `did you mean ${suggestion}?`
  const hint = `${correction} If the name is right, run \`muster context add\`, or confirm it with the entry \`"${typedName}": {}\` under \`sites\``
  return reader.configError(path, `no context matches ${typedName}`, hint)
}
