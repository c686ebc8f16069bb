/** Formats the preview, the result and the errors of `muster sites apply`. */
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { NoDaemonError } from '../../../host/api/errors.ts'
import { formatPart } from '../core/parts.ts'
import type { SitePhase } from '../core/site-state.ts'
import type { Halt } from '../core/wave.ts'
import { formatStateCounts } from './progress.ts'

/** A site's entry in the JSON output. */
export interface SiteReport {
  readonly name: string
  readonly wave: string
  readonly state: SitePhase | 'skipped'
  readonly differences: readonly string[]
  /** What a run neither changes nor fails for, such as old faults. */
  readonly notes: readonly string[]
  /** Whether this run has begun to send a change. */
  readonly changed: boolean
  readonly reason: string | null
  readonly hint: string | null
}

export const sitesInState = (sites: readonly SiteReport[], ...states: SiteReport['state'][]): SiteReport[] =>
  sites.filter(({ state }) => states.includes(state))

/** The sites that a run has skipped, although they were selected. */
export const inaccessibleSites = (sites: readonly SiteReport[]): SiteReport[] =>
  sitesInState(sites, 'skipped').filter(({ reason }) => reason !== null)

const formatStates = (sites: readonly SiteReport[]): string =>
  formatStateCounts(sites.map(({ state }) => state))

/** Prints the lines of sites only once if they are the same, apart from the site's name at the end of a bucket's URL. */
export function groupedLines<Site extends { readonly name: string }>(
  sites: readonly Site[],
  linesOf: (site: Site) => readonly string[],
): string[] {
  const textOf = (site: Site): string => linesOf(site).join('\n').replaceAll(`/${site.name} (`, '/SITE (')
  return [...Map.groupBy(sites, textOf)].flatMap(([text, group]) => {
    if (text === '' || group.length === 1) {
      return group.flatMap((site) => linesOf(site).map((line) => `  ${site.name}: ${line}`))
    }
    return [
      `  ${group.map(({ name }) => name).join(', ')}:`,
      ...text.split('\n').map((line) => `    ${line}`),
    ]
  })
}

export const previewLines = (sites: readonly SiteReport[], unplaced: readonly string[]): string[] => [
  ...[...Map.groupBy(sites, ({ wave }) => wave)].flatMap(([wave, members]) => [
    `wave ${wave}: ${formatStates(members)}`,
    ...groupedLines(members, ({ differences }) => differences),
    ...groupedLines(members, ({ state, reason, notes }) =>
      reason === null ? notes : [...notes, `${state}: ${reason}`],
    ),
  ]),
  ...(unplaced.length === 0 ? [] : [`in no wave: ${unplaced.join(', ')}`]),
]

function problemLine({ name, reason, hint }: SiteReport): string {
  return withClusterOption(`${name}: ${reason}${hint === null ? '' : ` (${hint})`}`, name)
}

export function resultLines(sites: readonly SiteReport[], isChanged: boolean): string[] {
  const remainingNames = sitesInState(sites, 'offline', 'scheduled').map(({ name }) => name)
  const unfinished = [...sitesInState(sites, 'failed', 'blocked', 'scheduled'), ...inaccessibleSites(sites)]
  return [
    ...unfinished.map(problemLine),
    `${formatStates(sites)}${isChanged || unfinished.length > 0 ? '' : '; nothing to change'}`,
    ...(remainingNames.length === 0 ? [] : [`Run the command again later for ${joinNames(remainingNames)}.`]),
  ]
}

export const refusalError = (sites: readonly SiteReport[]): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    [
      'the folder cannot be applied to these sites',
      ...[...sitesInState(sites, 'failed'), ...inaccessibleSites(sites)].map(problemLine),
    ].join('\n'),
    `correct the folder, the flags or the sites${sites.some(({ changed }) => changed) ? '' : '; nothing was changed'}`,
    { sites },
  )

export const offlineError = (names: readonly string[], data: CliError['data']): CliError =>
  new CliError(
    'MUSTER_E_SITES_OFFLINE',
    `these sites were not reached: ${names.join(', ')}`,
    'run the command again when `muster sites` shows that they are online',
    data,
  )

const CONTINUE_HINT = 'leave it out with --skip NAME, or allow failures with `max_failed`'
const OFFLINE_REASONS = {
  lost: 'may have been online in the last 24 hours',
  'cut-off': 'has not passed its soak since a run began to change it',
}

export function haltError(halt: Halt & { wave: string }, sites: readonly SiteReport[]): Error {
  const members = sites.filter(({ wave }) => wave === halt.wave)

  const haltedError = (lines: readonly string[], hint: string): CliError => {
    const message = [`the wave ${halt.wave} does not pass, so the run halts`, ...lines].join('\n')
    return new CliError('MUSTER_E_REFUSED', message, hint, { sites })
  }

  switch (halt.kind) {
    case 'unreachable':
      return new NoDaemonError(
        `no site of the first wave (${halt.wave}) is reachable, so no wave was changed`,
        'check that an earlier run has not taken the sites offline. Then try again later, or leave them out with --skip, so that another site goes first',
      )
    case 'lost':
    case 'cut-off':
      return haltedError(
        [
          ...halt.sites.map((name) => `${name} is offline, and ${OFFLINE_REASONS[halt.kind]}`),
          ...sitesInState(members, 'failed').map(problemLine),
        ],
        `check whether the release has cut the site off. If it has not, add --skip ${halt.sites.join()}`,
      )
    case 'untested':
      return haltedError(
        [
          `none of its sites has shown that ${formatPart(halt.part)} works`,
          ...sitesInState(members, 'failed', 'blocked').map(problemLine),
        ],
        'repair a site of the first wave, or move a healthy site into that wave',
      )
    case 'failed':
      return haltedError(
        sitesInState(members, 'failed').map(problemLine),
        halt.canRevert
          ? `to go back, revert the folder, list any app that the release added under \`retire\`, and run the command again, with --prune if the release added a setting. If the site is the cause, ${CONTINUE_HINT}`
          : `fix the cause at each site, ${CONTINUE_HINT}`,
      )
  }
}
