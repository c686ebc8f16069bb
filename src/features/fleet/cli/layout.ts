/** Determines which sites fleet.yaml means, their waves, and which of its entries apply to each site. */

import { distance } from 'fastest-levenshtein'
import { CliError } from '../../../cli/framework/errors.ts'
import { nearest } from '../../../cli/framework/nearest.ts'
import type { ClusterContext, ClusterContexts } from '../../../cli/sites/contexts-file.ts'
import type { KeyPath } from '../../../config/reading/written-yaml.ts'
import { type Groups, isPattern, selects, sitesByWave } from '../core/selection.ts'
import type { SiteEntry } from './fleet-file.ts'
import type { FolderReader } from './folder-reader.ts'
import type { Wave } from './waves.ts'

/** The top level of fleet.yaml, or one entry under `sites`. */
export interface Layer {
  readonly entry: SiteEntry
  readonly path: KeyPath
}

export interface PlacedSite {
  readonly name: string
  /** The site's context, or the reason why it has none. */
  readonly saved: ClusterContext | Error
  /** The top level, then the matching groups and patterns in the file's order, and last the site's own entry. */
  readonly layers: readonly Layer[]
}

export interface Layout {
  readonly waves: readonly Wave<PlacedSite>[]
  readonly groups: Groups
  /** The contexts that are in no wave. */
  readonly unplaced: readonly string[]
}

type LayoutReader = Pick<FolderReader, 'file' | 'mistake'>

export function layoutOf(reader: LayoutReader, { all, faulty }: ClusterContexts): Layout {
  const { fleet, written } = reader.file
  const contexts = [...all.keys(), ...faulty.keys()]
  const groups = new Map(Object.entries(fleet.groups))
  const selectors = fleet.waves.map(({ sites }) => sites)
  const entries = written.keysAt(['sites'])
  // A wave or group can name a site before it has a context, or after its context was removed.
  const named = [...selectors, ...groups.values()]
    .flat()
    .filter((word) => !isPattern(word) && !groups.has(word))
  const names = sitesByWave(selectors, [...new Set([...contexts, ...named])], groups)
  const placed = names.flat()

  const siteOf = (name: string): PlacedSite => {
    const saved = all.get(name) ?? noContextError(name, faulty.get(name))
    const shared = entries.filter((key) => key !== name && selects(key, name, groups))
    const keys = entries.includes(name) ? [...shared, name] : shared
    const own = keys.flatMap((key) =>
      fleet.sites[key] ? [{ entry: fleet.sites[key], path: ['sites', key] }] : [],
    )
    return { name, saved, layers: [{ entry: fleet, path: [] }, ...own] }
  }

  const waves = fleet.waves.map(({ name, soak = fleet.soak, max_failed: allowance }, index) => ({
    name,
    soakMs: soak,
    allowance,
    sites: (names[index] ?? []).map(siteOf),
  }))
  return { waves, groups, unplaced: contexts.filter((name) => !placed.includes(name)) }
}

function noContextError(name: string, invalid: Error | undefined): CliError {
  if (invalid !== undefined) {
    return new CliError('MUSTER_E_CONTEXTS', invalid.message, 'correct the contexts file')
  }
  const hint = 'run `muster context add`, or correct or remove the name in fleet.yaml'
  return new CliError('MUSTER_E_CONTEXTS', `no context is called ${name}`, hint, { isMissing: true })
}

/** Throws for a mistake in the names (rule 24 of docs/protocol.md). Returns the patterns that match no site. */
export function checkLayout(
  layout: Layout,
  reader: LayoutReader,
  { all, faulty }: ClusterContexts,
): string[] {
  const { waves, groups, unplaced } = layout
  const contexts = [...all.keys(), ...faulty.keys()]
  checkGroups(groups, contexts, reader)
  checkGroupMembers(groups, contexts, reader)
  checkWaveMembers(groups, contexts, reader)

  const { fleet, written } = reader.file
  const placed = waves.flatMap(({ sites }) => sites.map(({ name }) => name))
  const selectors = new Set([...fleet.waves.map(({ sites }) => sites), ...groups.values()].flat())
  const unmatched = [...selectors].filter((each) => !selectsAny(each, [...placed, ...unplaced], groups))
  for (const key of written.keysAt(['sites'])) {
    if (selectsAny(key, placed, groups) || unmatched.includes(key)) continue
    if (selectsAny(key, unplaced, groups)) {
      throw reader.mistake(['sites', key], 'is in no wave', 'add the site to a wave')
    }
    const hint = `${nearest(key, placed, 'sites')}. If the site has no context yet, list its name in a wave too`
    throw reader.mistake(['sites', key], 'is in no wave, and matches no context', hint)
  }
  return unmatched
}

const selectsAny = (selector: string, names: readonly string[], groups: Groups): boolean =>
  groups.has(selector) || names.some((name) => selects(selector, name, groups))

function checkGroups(groups: Groups, contexts: readonly string[], reader: LayoutReader): void {
  for (const [group, members] of groups) {
    if (contexts.includes(group) || isPattern(group)) {
      throw reader.mistake(['groups', group], 'is also a context or a pattern', 'rename the group')
    }
    const nested = members.findIndex((member) => groups.has(member))
    if (nested < 0) continue
    const path = reader.file.written.itemPath(['groups', group], nested)
    throw reader.mistake(path, 'a group cannot contain a group', 'list its sites')
  }
}

/** A mistyped member would cost the real site its group's entry, or its place in the group's wave. */
function checkGroupMembers(groups: Groups, contexts: readonly string[], reader: LayoutReader): void {
  for (const [group, members] of groups) {
    const others = contexts.filter((name) => !members.includes(name))
    for (const [index, member] of members.entries()) {
      if (selectsAny(member, contexts, groups) || hasEntry(member, reader)) continue
      const meant = similarName(member, others)
      if (meant !== undefined || hasEntry(group, reader)) {
        throw typoError(reader.file.written.itemPath(['groups', group], index), member, meant, reader)
      }
    }
  }
}

/** A mistyped name would move the real site to another wave, or leave it without the release. */
function checkWaveMembers(groups: Groups, contexts: readonly string[], reader: LayoutReader): void {
  const { fleet, written } = reader.file
  const listed = fleet.waves.flatMap(({ sites }) => sites)
  const others = [...contexts, ...groups.keys()].filter((name) => !listed.includes(name))
  const unusedGroups = others.filter((name) => groups.has(name) && !hasEntry(name, reader))
  for (const [wave, { sites }] of fleet.waves.entries()) {
    for (const [index, name] of sites.entries()) {
      if (selectsAny(name, contexts, groups)) continue
      // If the typo is in a group's definition, the wave and the entry agree with each other.
      const group = similarName(name, unusedGroups)
      if (group !== undefined) {
        throw reader.mistake(
          ['groups', group],
          `is unused, but a wave lists ${name}`,
          'correct one of the two names',
        )
      }
      if (hasEntry(name, reader)) continue
      const meant = similarName(name, others)
      if (meant !== undefined) {
        throw typoError(written.itemPath(['waves', wave, 'sites'], index), name, meant, reader)
      }
    }
  }
}

/** An entry under `sites` confirms a name that has no context, because a typo is unlikely to occur twice. */
const hasEntry = (name: string, { file }: LayoutReader): boolean => Object.hasOwn(file.fleet.sites, name)

/** Two swapped characters count as two edits. */
const TYPO_EDITS_MAX = 2

function similarName(typed: string, names: readonly string[]): string | undefined {
  if (isPattern(typed)) return undefined
  const editsTo = (name: string): number => distance(typed.toLowerCase(), name.toLowerCase())
  const similar = names.filter((name) => editsTo(name) <= TYPO_EDITS_MAX)
  return similar.sort((a, b) => editsTo(a) - editsTo(b))[0]
}

function typoError(path: KeyPath, typed: string, meant: string | undefined, reader: LayoutReader): Error {
  const correction = meant === undefined ? 'correct the name.' : `did you mean ${meant}?`
  const hint = `${correction} If the name is right, run \`muster context add\`, or confirm it with the entry \`"${typed}": {}\` under \`sites\``
  return reader.mistake(path, `no context matches ${typed}`, hint)
}
