/** Renders the dashboard as HTML that works without JavaScript. The `html` tag escapes all interpolated values. */

import { html } from 'hono/html'
import { compareText } from '../../core/base/ids.ts'
import { mapTexts, plainText } from '../../core/base/redact.ts'
import { stageLabel } from '../../core/plan/vocabulary.ts'
import { guarded, type OnBug, rethrow } from '../../core/status/guard.ts'
import {
  type AppHealth,
  type ClusterHealth,
  groupAppsByOwner,
  isAppDown,
  isAppUp,
  isCpuOverloaded,
  isDiskNearlyFull,
  isMemoryNearlyFull,
  type MachineHealth,
  percent,
} from '../../core/status/health.ts'
import { buildOverview, type Overview } from '../../core/status/overview/overview.ts'
import type { OverviewProblem } from '../../core/status/overview/problems.ts'
import type { RunningWork } from '../../core/status/overview/work.ts'
import {
  countDone,
  type HistoryEntry,
  hasKubernetes,
  rolloutKind,
  type StatusDocument,
  type StatusNode,
  type StatusRollout,
} from '../../core/status/status.ts'
import { ageText, datastoreHealth, durationText, pathText } from '../../host/api/status-text.ts'
import type { VolumeListing } from '../volumes/core/listing.ts'
import { REFRESH_SECONDS } from './assets.ts'
import { htmlDocument } from './document.ts'
import { endpointLink, type Html, renderWithCode } from './markup.ts'
import { networkDiagram } from './network-diagram.ts'
import { volumeTable } from './volume-table.ts'

const HISTORY_EXPANDED_MAX = 8
const HISTORY_MAX = 200
const RESTARTING_TEXT = 'restarting as planned'

/** Renders the action buttons, which only the private dashboard (`muster dashboard`) has. */
export interface DashboardActions {
  readonly navigation: Html
  forCluster(): Html
  forMachine(node: StatusNode): Html
  forWork(work: RunningWork): Html
  /** Renders the user's unfinished actions that this list of work does not show. */
  otherRuns(work: readonly RunningWork[]): Html[]
  forHint(hint: string): Html
}

const renderNothing = (): Html => html``
const NO_ACTIONS: DashboardActions = {
  navigation: html``,
  forCluster: renderNothing,
  forMachine: renderNothing,
  forWork: renderNothing,
  otherRuns: () => [],
  forHint: renderNothing,
}

export interface DashboardContent {
  readonly status: StatusDocument
  readonly health: ClusterHealth | null
  readonly history: readonly HistoryEntry[]
  /** The cluster's volumes. Null or absent if they could not be listed. */
  readonly volumes?: VolumeListing | null
  readonly onBug?: OnBug
}

/**
 * Renders the dashboard of one cluster.
 * @param privateActions the action buttons; null selects the unauthenticated dashboard, which hides app and volume names
 */
export function renderDashboard(
  { onBug = rethrow, ...content }: DashboardContent,
  now: Date,
  privateActions: DashboardActions | null = null,
): Html {
  const { status, health, history, volumes = null } = mapTexts(content, plainText)
  const { cluster, self } = status
  const actions = privateActions ?? NO_ACTIONS
  const showsNames = privateActions !== null
  let cachedOverview: Overview | undefined
  // The sections build the overview, so that an exception in it does not hide the machines and the history.
  const overview = (): Overview => (cachedOverview ??= buildOverview(status, health, now, showsNames))

  // The figures name no volumes, which have a table of their own.
  const figures = (): Overview['figures'] =>
    (showsNames ? buildOverview(status, health, now, false) : overview()).figures
  const restarting = guarded(onBug, 'page.restarting', () => overview().restarting, [])
  const section = (id: string, render: () => Html): Html =>
    guarded(onBug, `page.${id}`, render, renderFailedSection(id))

  const documentOptions = {
    title: `${cluster.network} (${cluster.state})`,
    assets: showsNames ? '/' : './',
    refreshSeconds: REFRESH_SECONDS,
    offlineText: `${self.name} is unreachable${showsNames ? ', or muster dashboard has stopped' : ''}`,
  } as const

  return htmlDocument(
    documentOptions,
    html`${actions.navigation}
${section('head', () => renderHeader(status, overview(), figures(), actions))}
${section('work', () => renderWork(overview(), describeEndedRollout(status, history), actions))}
${section('apps', () => renderApps(status, health, overview(), showsNames))}
${showsNames ? section('volumes', () => renderVolumes(status, volumes, now)) : ''}
${section('problems', () => renderProblems(overview(), now, actions))}
${section('machines', () => renderMachines(status, health, restarting, actions))}
${section('datastore', () => renderDatastore(status, restarting))}
${section('history', () => renderHistory(history))}`,
  )
}

function titledSection(title: string, body: Html, isShown = true): Html {
  const id = title.toLowerCase()
  return html`<section id="${id}" aria-labelledby="${id}-title"${isShown ? '' : html` hidden`}>
<h2 id="${id}-title">${title}</h2>
${body}</section>`
}

const renderFailedSection = (id: string): Html =>
  html`<section id="${id}"><p class="warn">This section (${id}) cannot be shown because of a bug in muster.</p></section>`

function renderHeader(
  status: StatusDocument,
  { verdict, problems }: Overview,
  figures: Overview['figures'],
  actions: DashboardActions,
): Html {
  const { cluster, self, nodes } = status
  const { tone, text } = verdict
  const leader = nodes.find(({ id }) => id === cluster.leader)
  const problemCount = problems.filter(({ severity }) => severity !== 'info').length

  return html`<header id="head">
<h1 class="name">${cluster.network} <span class="state ${tone}">${cluster.state}</span></h1>
<p class="verdict ${tone}" role="status">${text.split(' ').map(noWrap)}</p>
${problemCount === 0 ? '' : html`<p><a href="#problems">See ${problemCount === 1 ? '1 problem' : `${problemCount} problems`}</a></p>`}
<ul class="facts">${figures.map(({ label, text: fact }) => html`<li><strong>${fact}</strong> ${label}</li>`)}</ul>
<p><small>${leader === undefined ? html`<strong class="bad">No leader is reachable.</strong>` : `${leader.name} is the leader.`}
Reported by ${self.name}, which is ${stageLabel(self.stage, self.unready)}.</small></p>
${actions.forCluster()}</header>`
}

/** Prevents a line break inside a hyphenated name such as `rack-3`. */
const noWrap = (word: string): Html => (word.includes('-') ? html`<span>${word}</span> ` : html`${word} `)

function renderProblems({ problems }: Overview, now: Date, actions: DashboardActions): Html {
  // A refresh recognises a problem by its ID. Several machines can have different problems with the same code.
  const renderAll = (listed: readonly OverviewProblem[]): Html[] =>
    listed.map((problem, index) => {
      const earlier = listed.slice(0, index).filter(({ code }) => code === problem.code)
      return renderProblem(problem, `${problem.severity}-${problem.code}-${earlier.length}`, now, actions)
    })
  const problemItems = renderAll(problems.filter(({ severity }) => severity !== 'info'))
  const noteItems = renderAll(problems.filter(({ severity }) => severity === 'info'))

  return html`<section id="problems" aria-live="polite" aria-labelledby="problems-title"${problemItems.length === 0 ? html` hidden` : ''}>
<h2 id="problems-title">Problems</h2>
${problemItems.length === 0 ? html`<p>None.</p>` : html`<ul class="cards">${problemItems}</ul>`}</section>
<section id="notes" aria-label="Notes"${noteItems.length === 0 ? html` hidden` : ''}>
<details id="notes-all"><summary>${noteItems.length === 1 ? '1 note' : `${noteItems.length} notes`}</summary><ul class="cards">${noteItems}</ul></details></section>`
}

const renderProblem = (
  { severity, tone, message, hint, since, code }: OverviewProblem,
  id: string,
  now: Date,
  actions: DashboardActions,
): Html => html`<li id="${id}" class="${tone}">
<p><strong>${severity}</strong> ${renderWithCode(message)} <small>${since && `for ${ageText(since, now)}, `}<code>${code}</code></small></p>
${hint === '' ? '' : html`<p>${renderWithCode(hint)}</p>${actions.forHint(hint)}`}</li>`

function renderWork({ work }: Overview, endedRollout: string | null, actions: DashboardActions): Html {
  const items = [...actions.otherRuns(work), ...work.map((item) => renderWorkItem(item, actions))]
  const announcement = work.some(({ kind }) => kind === 'rollout') ? null : endedRollout

  return html`<section id="work" aria-label="In progress"${items.length === 0 && announcement === null ? html` hidden` : ''}>
${items.length === 0 ? '' : html`<h2>In progress</h2>`}${items}
<p id="ended" role="status">${announcement}</p></section>`
}

function renderWorkItem(work: RunningWork, actions: DashboardActions): Html {
  const { label, text, tone, waitsFor } = work
  const name =
    work.kind === 'rollout'
      ? `${rolloutKind(work.rollout)}-${work.rollout.number}`
      : work.kind === 'drain' && work.node.id

  return html`<div class="work"${work.kind === 'wait' ? '' : html` id="${work.kind}-${name}"`}><p class="${tone}"><strong>${label}</strong> ${renderWithCode(text)}</p>
${waitsFor.map((reason) => html`<p><small>${renderWithCode(reason)}</small></p>`)}
${work.kind === 'rollout' ? renderRolloutProgress(work.rollout) : ''}${actions.forWork(work)}</div>`
}

function renderRolloutProgress(rollout: StatusRollout): Html {
  const { done, all: total } = countDone(rollout)
  return html`<progress max="${Math.max(total, 1)}" value="${done}" aria-label="machines done"></progress>
<details><summary>Machines</summary><ul>${rollout.nodes.map(
    ({ name, state, detail }) =>
      html`<li>${name}: ${state}${detail === null ? '' : renderWithCode(`, ${detail}`)}</li>`,
  )}</ul></details>`
}

function describeEndedRollout({ rollout }: StatusDocument, history: readonly HistoryEntry[]): string | null {
  // Once a rollout of settings has ended, the status shows an earlier OS rollout again. Only the history tells the order.
  const lastEntry = history.findLast(({ cause }) =>
    ['rolled', 'upgrade-begun', 'rollback-begun', 'run-all'].includes(cause),
  )
  if (lastEntry?.cause === 'rolled') return `The last rollout has ended: ${lastEntry.text}.`
  if (rollout?.state !== 'done') return null

  const { done, all: total } = countDone(rollout)
  return `The last rollout (${rollout.target ?? 'new settings'}) has ended: ${done} of ${total} machines done.`
}

const DISPLAYED_APPS_MAX = 60

function renderApps(
  status: StatusDocument,
  health: ClusterHealth | null,
  overview: Overview,
  showsNames: boolean,
): Html {
  const apps = health && groupAppsByOwner(health)
  const sharedAddress = status.cluster.address?.address

  return titledSection(
    'Apps',
    html`${renderAppHealth(apps, showsNames)}
${renderWarnings(overview, showsNames)}
${sharedAddress === undefined ? '' : html`<p><small>The cluster’s shared address is <code>${sharedAddress}</code>.</small></p>`}`,
    apps !== null || hasKubernetes(status),
  )
}

function renderAppHealth(apps: Apps | null, showsNames: boolean): Html {
  if (apps === null) {
    return html`<p class="warn">App health is unknown, because no server has reported it.</p>`
  }
  return showsNames ? renderAppDetails(apps) : renderAppCounts(apps)
}

/** The observations that the cards of the apps and the table of machines show in their own way. */
const SHOWN_ELSEWHERE = ['apps up', 'not up', 'overloaded']

function renderWarnings({ observations }: Overview, showsNames: boolean): Html {
  if (!showsNames) {
    const isAnyAtRisk = observations.some(({ label }) => label === 'at risk')
    return isAnyAtRisk ? html`<p><small>Some apps depend on a single machine.</small></p>` : html``
  }

  const cards = observations
    .filter(({ label }) => !SHOWN_ELSEWHERE.includes(label))
    .map(
      ({ label, text, tone }) =>
        html`<li class="${tone}"><p><strong>${label}</strong> ${renderWithCode(text)}</p></li>`,
    )
  return cards.length === 0 ? html`` : html`<ul class="cards">${cards}</ul>`
}

type Apps = NonNullable<ReturnType<typeof groupAppsByOwner>>

/** Shows only the number of apps, because the unauthenticated dashboard must not reveal their names. */
const renderAppCounts = ({
  userApps,
  systemApps,
}: Apps): Html => html`<p>${formatUpCount(userApps)} apps and ${formatUpCount(systemApps)} Kubernetes components are up.</p>
<p><small>Run <code>muster dashboard</code> to see app names, links and volume backups.</small></p>`

const formatUpCount = (apps: readonly AppHealth[]): string =>
  `${apps.filter(isAppUp).length} of ${apps.length}`

function renderAppDetails({ userApps, systemApps }: Apps): Html {
  const areAllUp = systemApps.every(isAppUp)
  return html`${userApps.length === 0 ? html`<p>No apps are deployed yet.</p>` : renderAppList(userApps)}
${systemApps.length === 0 ? '' : html`<details id="apps-kubernetes"${areAllUp ? '' : html` open`}><summary>Kubernetes components: ${formatUpCount(systemApps)} up</summary>${renderAppList(systemApps)}</details>`}`
}

const APP_RANKS = { down: 0, degraded: 1, upWithEndpoints: 2, up: 3 } as const

function appRank(app: AppHealth): number {
  if (isAppUp(app)) return app.endpoints ? APP_RANKS.upWithEndpoints : APP_RANKS.up
  return isAppDown(app) ? APP_RANKS.down : APP_RANKS.degraded
}

/** Lists all unhealthy apps first, then apps with endpoints, then the remaining apps. */
function renderAppList(apps: readonly AppHealth[]): Html {
  const displayedApps = apps
    .toSorted(
      (a, b) =>
        appRank(a) - appRank(b) || compareText(a.name, b.name) || compareText(a.namespace, b.namespace),
    )
    .filter((app, index) => index < DISPLAYED_APPS_MAX || appRank(app) < APP_RANKS.up)

  return html`<ul class="cards apps">${displayedApps.map(renderAppCard)}</ul>
${apps.length > displayedApps.length ? html`<p><small>and ${apps.length - displayedApps.length} more that are up</small></p>` : ''}`
}

function appBadge(app: AppHealth): { readonly tone: string; readonly state: string } {
  if (isAppDown(app)) return { tone: 'bad', state: 'down' }
  if (!isAppUp(app)) return { tone: 'warn', state: 'degraded' }
  return app.wanted > 0 ? { tone: 'good', state: 'up' } : { tone: 'plain', state: 'off' }
}

function renderAppCard(app: AppHealth): Html {
  const { tone, state } = appBadge(app)
  return html`<li id="app-${app.kind}/${app.namespace}/${app.name}" class="${tone}"><strong>${app.name}</strong> <span class="${tone}">${state}</span>
<div class="note">${app.namespace}, ${formatReplicaCount(app)}</div>${app.why === null ? '' : html`<p>${renderWithCode(app.why)}</p>`}
${app.endpoints?.map((endpoint) => html`<p>${endpointLink(endpoint)}</p>`)}</li>`
}

const formatReplicaCount = ({ ready, wanted: desired }: AppHealth): string =>
  desired === 0 ? 'scaled to 0' : `${ready} of ${desired} ready`

function renderVolumes(status: StatusDocument, listing: VolumeListing | null, now: Date): Html {
  const isVisible =
    listing === null ? hasKubernetes(status) : listing.volumes.length + listing.unsaved.length > 0
  return titledSection('Volumes', volumeTable(listing, now), isVisible)
}

function renderMachines(
  status: StatusDocument,
  health: ClusterHealth | null,
  restarting: readonly string[],
  actions: DashboardActions,
): Html {
  const hasVersions = status.nodes.some(({ os }) => os.version !== null)
  const rows = status.nodes.map((node) => {
    const machineHealth = (node.alive && health?.machines.find(({ id }) => id === node.id)) || null
    return html`<tr id="machine-${node.id}">
<th scope="row">${node.name} <small class="mark">${formatRole(status, node)}</small>${actions.forMachine(node)}</th>
<td data-name="state">${restarting.includes(node.name) ? RESTARTING_TEXT : renderMachineState(node)}</td>
${renderUsageMeters(machineHealth, node.alive)}
<td data-name="address">${node.address ?? ''}</td>
<td data-name="connection">${pathText(node)}</td>${hasVersions ? html`<td data-name="OS">${node.os.version ?? ''}</td>` : ''}</tr>`
  })

  return titledSection(
    'Machines',
    html`<table><thead><tr><th scope="col">name</th><th scope="col">state</th><th scope="col" title="one-minute load average per CPU core">load</th><th scope="col">memory</th>
<th scope="col">disk</th><th scope="col">address</th><th scope="col">connection</th>${hasVersions ? html`<th scope="col">OS</th>` : ''}</tr></thead>
<tbody>${rows}</tbody></table>
${networkDiagram(status, restarting)}`,
  )
}

const formatRole = ({ cluster }: StatusDocument, { id, role }: StatusNode): string =>
  id === cluster.leader ? `${role}, leader` : role

const renderMachineState = (node: StatusNode): Html =>
  node.alive
    ? html`${node.stage === null ? 'alive' : stageLabel(node.stage, node.unready)}`
    : html`<strong class="bad">${node.lastSeenMs === null ? 'not seen yet' : `unreachable for ${durationText(node.lastSeenMs)}`}</strong>`

function renderUsageMeters(machine: MachineHealth | null, isAlive: boolean): Html {
  if (machine === null) {
    return html`<td colspan="3" class="unknown">${isAlive ? html`<small>usage unknown</small>` : ''}</td>`
  }

  const fullestDisk = machine.disks.toSorted((a, b) => b.used - a.used)[0]
  return html`${renderMeter('load', machine.load, isCpuOverloaded(machine))}${renderMeter('memory', machine.memory, isMemoryNearlyFull(machine))}${
    fullestDisk === undefined
      ? html`<td></td>`
      : renderMeter('disk', fullestDisk.used, isDiskNearlyFull(fullestDisk), fullestDisk.path)
  }`
}

const renderMeter = (name: string, usedFraction: number, isFull: boolean, detail = ''): Html =>
  html`<td data-name="${name}"><span class="meter"><progress class="${isFull ? 'bad' : 'good'}" max="100" value="${Math.min(100, Math.round(100 * usedFraction))}" aria-label="${name}"></progress>
${isFull ? html`<strong class="bad">${percent(usedFraction)} ${detail}</strong>` : percent(usedFraction)}</span></td>`

function renderDatastore({ distribution }: StatusDocument, restarting: readonly string[]): Html {
  const { kind, version, members } = distribution
  const { tone, text } = datastoreHealth(distribution)
  return titledSection(
    'Datastore',
    html`<p>${kind} ${version ?? ''} <span class="state ${tone}">${text}</span></p>
<ul>${members.map(
      (member) =>
        html`<li>${member.name}${member.voter ? '' : ', learner'}${member.healthy ? '' : html`, ${restarting.includes(member.name) ? RESTARTING_TEXT : html`<strong class="bad">not healthy</strong>`}`}</li>`,
    )}</ul>`,
    kind !== 'none',
  )
}

function renderHistory(history: readonly HistoryEntry[]): Html {
  const newestFirst = history.slice(-HISTORY_MAX).toReversed()

  const renderEntry = ({ index, at, text, by }: HistoryEntry): Html =>
    html`<li id="history-${index}">${at === null ? '' : html`<time datetime="${at}">${at.slice(0, 16).replace('T', ' ')} UTC</time> `}${renderWithCode(text)}${
      by === null ? '' : html` <small>on ${by.where}</small>`
    }</li>`

  const olderEntries = newestFirst.slice(HISTORY_EXPANDED_MAX)
  return titledSection(
    'History',
    html`<ol>${newestFirst.slice(0, HISTORY_EXPANDED_MAX).map(renderEntry)}</ol>
${olderEntries.length === 0 ? '' : html`<details id="history-older"><summary>${olderEntries.length} earlier</summary><ol>${olderEntries.map(renderEntry)}</ol></details>`}`,
  )
}
