/** Renders the dashboard as HTML that works without JavaScript. The `html` tag escapes all interpolated values. */
import { html } from 'hono/html'
import { compareText } from '../../core/base/ids.ts'
import { mapTexts, plainText } from '../../core/base/redact.ts'
import { lockWord, stageWord } from '../../core/plan/vocabulary.ts'
import { guarded, type OnBug, rethrow } from '../../core/status/guard.ts'
import {
  type AppHealth,
  appsBy,
  type ClusterHealth,
  heavyPodLines,
  isBusy,
  isDiskNearlyFull,
  isDown,
  isMemoryNearlyFull,
  isUp,
  type MachineHealth,
  percent,
  verdictOf,
} from '../../core/status/health.ts'
import {
  countDone,
  type HistoryEntry,
  hasKubernetes,
  rolloutKind,
  type StatusDocument,
  type StatusLock,
  type StatusNode,
  type StatusProblem,
  type StatusRollout,
} from '../../core/status/status.ts'
import {
  ageText,
  bySeverity,
  datastoreHealth,
  durationText,
  factsOf,
  pathText,
  waitingText,
} from '../../host/api/status-text.ts'
import type { Listing } from '../volumes/core/listing.ts'
import { endpointLink, type Html, withCode } from './markup.ts'
import { networkDiagram } from './network-diagram.ts'
import { volumeTable } from './volume-table.ts'

const HISTORY_SHOWN = 8
const HISTORY_MAX = 200

/** Renders the action buttons, which only the private dashboard (`muster dashboard`) has. */
export interface DashboardActions {
  ofCluster(status: StatusDocument): Html
  ofMachine(node: StatusNode, status: StatusDocument): Html
  ofRollout(rollout: StatusRollout): Html
  ofLock(act: StatusLock): Html
  ofHint(hint: string): Html
}

const nothing = (): Html => html``
const NO_ACTIONS: DashboardActions = {
  ofCluster: nothing,
  ofMachine: nothing,
  ofRollout: nothing,
  ofLock: nothing,
  ofHint: nothing,
}

export interface DashboardContent {
  readonly status: StatusDocument
  readonly health: ClusterHealth | null
  readonly history: readonly HistoryEntry[]
  /** The cluster's volumes. Null or absent if they could not be listed. */
  readonly volumes?: Listing | null
  readonly onBug?: OnBug
}

/**
 * Renders the dashboard of one cluster.
 * @param own the action buttons; null selects the unauthenticated dashboard, which hides app and volume names
 */
export function renderDashboard(
  { onBug = rethrow, ...shown }: DashboardContent,
  now: Date,
  own: DashboardActions | null = null,
): Html {
  const { status, health, history, volumes = null } = mapTexts(shown, plainText)
  const { cluster, self } = status
  const actions = own ?? NO_ACTIONS
  const showsNames = own !== null
  const section = (id: string, render: () => Html): Html => guarded(onBug, `page.${id}`, render, missing(id))
  return html`<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>${cluster.network} (${cluster.state})</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="page.css">
<script src="page.js" defer></script>
</head>
<body>
<p id="offline" role="status" hidden>${self.name} is unreachable${showsNames ? ', or muster dashboard has stopped' : ''}. The information below may be out of date.</p>
<main>
${section('head', () => headOf(status, health, now, actions, showsNames))}
${section('apps', () => appsOf(status, health, showsNames))}
${showsNames ? section('volumes', () => volumesOf(status, volumes, now)) : ''}
${section('problems', () => problemsOf(status, now, actions))}
${section('work', () => workOf(status, now, actions))}
${section('machines', () => machinesOf(status, health, actions))}
${section('datastore', () => datastoreOf(status))}
${section('history', () => historyOf(history))}
</main>
</body>
</html>`
}

const missing = (id: string): Html =>
  html`<section id="${id}"><p class="warn">This section (${id}) cannot be shown because of a bug in muster.</p></section>`

function headOf(
  status: StatusDocument,
  health: ClusterHealth | null,
  now: Date,
  actions: DashboardActions,
  showsNames: boolean,
): Html {
  const { cluster, self, nodes } = status
  const { tone, text } = verdictOf(status, health, showsNames)
  const leader = nodes.find(({ id }) => id === cluster.leader)
  const problems = status.problems.filter(({ severity }) => severity !== 'info').length
  return html`<header id="head">
<h1 class="name">${cluster.network} <span class="state ${TONES[cluster.state]}">${cluster.state}</span></h1>
<p class="verdict ${tone}" role="status">${text.split(' ').map(noWrap)}</p>
${problems === 0 ? '' : html`<p><a href="#problems">See ${problems === 1 ? '1 problem' : `${problems} problems`}</a></p>`}
<ul class="facts">${factsOf(status, health, now).map(([label, fact]) => html`<li><strong>${fact}</strong> ${label}</li>`)}</ul>
<p><small>${leader === undefined ? html`<strong class="bad">No leader is reachable.</strong>` : `${leader.name} is the leader.`}
Reported by ${self.name}, which is ${stageWord(self.stage, self.unready)}.</small></p>
${actions.ofCluster(status)}</header>`
}

/** Prevents a line break inside a hyphenated name such as `rack-3`. */
const noWrap = (word: string): Html => (word.includes('-') ? html`<span>${word}</span> ` : html`${word} `)

const TONES: Readonly<Record<StatusDocument['cluster']['state'], string>> = {
  discovering: 'warn',
  founding: 'warn',
  formed: 'good',
  degraded: 'bad',
  conflict: 'bad',
}

function problemsOf({ problems }: StatusDocument, now: Date, actions: DashboardActions): Html {
  const isInfo = ({ severity }: StatusProblem): boolean => severity === 'info'
  const shown = problems
    .filter((problem) => !isInfo(problem))
    .toSorted(bySeverity)
    .map((problem) => problemOf(problem, now, actions))
  const infos = problems.filter(isInfo).map((problem) => problemOf(problem, now, actions))
  return html`${problemList(shown)}
<section id="notes" aria-label="Notes"${infos.length === 0 ? html` hidden` : ''}>
<details id="notes-all"><summary>${infos.length === 1 ? '1 note' : `${infos.length} notes`}</summary><ul class="cards">${infos}</ul></details></section>`
}

const problemOf = (
  { severity, message, hint, since, code }: StatusProblem,
  now: Date,
  actions: DashboardActions,
): Html => html`<li class="${PROBLEM_TONES[severity]}">
<p><strong>${severity}</strong> ${withCode(message)} <small>for ${ageText(since, now)}, <code>${code}</code></small></p>
${hint === '' ? '' : html`<p>${withCode(hint)}</p>${actions.ofHint(hint)}`}</li>`

const problemList = (shown: readonly Html[]): Html =>
  html`<section id="problems" aria-live="polite" aria-labelledby="problems-title"${shown.length === 0 ? html` hidden` : ''}>
<h2 id="problems-title">Problems</h2>
${shown.length === 0 ? html`<p>None.</p>` : html`<ul class="cards">${shown}</ul>`}</section>`

const PROBLEM_TONES: Readonly<Record<StatusProblem['severity'], string>> = {
  error: 'bad',
  warning: 'warn',
  info: 'plain',
}

function workOf(
  { act, rollout, beside, otherRollouts = [], waitingFor }: StatusDocument,
  now: Date,
  actions: DashboardActions,
): Html {
  const rollouts = [rollout, beside].filter((shown) => shown !== null)
  const isQuiet = act === null && waitingFor.length === 0 && rollouts.every(({ state }) => state === 'done')
  return html`<section id="work" aria-labelledby="work-title"${isQuiet ? html` hidden` : ''}>
<h2 id="work-title">In progress</h2>
${act === null ? '' : html`<p>${act.node}: ${lockWord(act.kind)}, for ${durationText(act.ageMs)}</p>${actions.ofLock(act)}`}
${rollouts.map((shown) => rolloutOf(shown, actions))}
<ul>${otherRollouts.map((other) => html`<li>${rolloutSummary(other)}</li>`)}${waitingFor.map((text) => html`<li>waiting for ${withCode(waitingText(text, now))}</li>`)}</ul></section>`
}

function rolloutSummary(rollout: StatusRollout): string {
  const { done, all } = countDone(rollout)
  const { target, command, state } = rollout
  const to = target ?? (rolloutKind(rollout) === 'os' ? 'another OS image' : 'new settings')
  const what =
    command === undefined ? `Rollout ${rollout.number} to ${to}` : `Run ${command} on every machine`
  return `${what}: ${state}, ${done} of ${all} machines done`
}

function rolloutOf(rollout: StatusRollout, actions: DashboardActions): Html {
  const { done, all } = countDone(rollout)
  const { reason, nodes } = rollout
  const kind = rolloutKind(rollout)
  return html`<div class="rollout">
<p><label for="rollout-${kind}">${rolloutSummary(rollout)}</label></p>
<progress id="rollout-${kind}" max="${Math.max(all, 1)}" value="${done}"></progress>
${reason === null ? '' : html`<p class="warn">${reason}</p>`}
${actions.ofRollout(rollout)}<details id="rollout-${kind}-machines"><summary>Machines</summary><ul>${nodes.map(
    ({ name, state: how, detail }) =>
      html`<li>${name}: ${how}${detail === null ? '' : withCode(`, ${detail}`)}</li>`,
  )}</ul></details></div>`
}

const APPS_SHOWN = 60

function appsOf(status: StatusDocument, health: ClusterHealth | null, showsNames: boolean): Html {
  const apps = health && appsBy(health)
  const shared = status.cluster.address?.address
  return html`<section id="apps" aria-labelledby="apps-title"${apps !== null || hasKubernetes(status) ? '' : html` hidden`}>
<h2 id="apps-title">Apps</h2>
${apps === null ? html`<p class="warn">App health is unknown, because no server has reported it.</p>` : showsNames ? appDetails(apps) : appCounts(apps)}
${health === null ? '' : warningsOf(status, health, showsNames)}
${shared === undefined ? '' : html`<p><small>The cluster’s shared address is <code>${shared}</code>.</small></p>`}</section>`
}

function warningsOf(status: StatusDocument, health: ClusterHealth, showsNames: boolean): Html {
  const {
    unanswered = [],
    risks = [],
    pressures = [],
    oomKills = [],
    interruptedJobs = [],
  } = health.remarks ?? {}
  if (!showsNames) {
    return risks.length === 0 ? html`` : html`<p><small>Some apps depend on a single machine.</small></p>`
  }

  const card = (tone: string, label: string) => (text: string) =>
    html`<li class="${tone}"><p><strong>${label}</strong> ${withCode(text)}</p></li>`

  const cards = [
    ...unanswered.map(card('warn', 'no answer')),
    ...pressures.map(card('warn', 'pressure')),
    ...oomKills.map(card('warn', 'out of memory')),
    ...interruptedJobs.map(card('warn', 'failed Job')),
    ...heavyPodLines(status, health).map(card('warn', 'heavy pod')),
    ...risks.map(card('plain', 'at risk')),
  ]
  return cards.length === 0 ? html`` : html`<ul class="cards">${cards}</ul>`
}

type Apps = NonNullable<ReturnType<typeof appsBy>>

/** Shows only the number of apps, because the unauthenticated dashboard must not reveal their names. */
const appCounts = ({
  people,
  kubernetes,
}: Apps): Html => html`<p>${upText(people)} apps and ${upText(kubernetes)} Kubernetes components are up.</p>
<p><small>Run <code>muster dashboard</code> to see app names, links and volume backups.</small></p>`

const upText = (apps: readonly AppHealth[]): string => `${apps.filter(isUp).length} of ${apps.length}`

function appDetails({ people, kubernetes }: Apps): Html {
  const areAllUp = kubernetes.every(isUp)
  return html`${people.length === 0 ? html`<p>No apps are deployed yet.</p>` : appList(people)}
${kubernetes.length === 0 ? '' : html`<details id="apps-kubernetes"${areAllUp ? '' : html` open`}><summary>Kubernetes components: ${upText(kubernetes)} up</summary>${appList(kubernetes)}</details>`}`
}

/** Lists all unhealthy apps first, then apps with endpoints, then the remaining apps. */
function appList(apps: readonly AppHealth[]): Html {
  const rank = (app: AppHealth): number => (isUp(app) ? (app.endpoints ? 2 : 3) : isDown(app) ? 0 : 1)
  const shown = apps
    .toSorted(
      (a, b) => rank(a) - rank(b) || compareText(a.name, b.name) || compareText(a.namespace, b.namespace),
    )
    .filter((app, at) => at < APPS_SHOWN || rank(app) < 3)
  return html`<ul class="cards apps">${shown.map(appCard)}</ul>
${apps.length > shown.length ? html`<p><small>and ${apps.length - shown.length} more that are up</small></p>` : ''}`
}

function appCard(app: AppHealth): Html {
  const [tone, state] = isDown(app)
    ? ['bad', 'down']
    : !isUp(app)
      ? ['warn', 'degraded']
      : app.wanted > 0
        ? ['good', 'up']
        : ['plain', 'off']
  return html`<li class="${tone}"><strong>${app.name}</strong> <span class="${tone}">${state}</span>
<div class="note">${app.namespace}, ${countText(app)}</div>${app.why === null ? '' : html`<p>${withCode(app.why)}</p>`}
${app.endpoints?.map((endpoint) => html`<p>${endpointLink(endpoint)}</p>`)}</li>`
}

const countText = ({ ready, wanted }: AppHealth): string =>
  wanted === 0 ? 'scaled to 0' : `${ready} of ${wanted} ready`

function volumesOf(status: StatusDocument, listing: Listing | null, now: Date): Html {
  const isShown =
    listing === null ? hasKubernetes(status) : listing.volumes.length + listing.unsaved.length > 0
  return html`<section id="volumes" aria-labelledby="volumes-title"${isShown ? '' : html` hidden`}>
<h2 id="volumes-title">Volumes</h2>
${volumeTable(listing, now)}</section>`
}

function machinesOf(status: StatusDocument, health: ClusterHealth | null, actions: DashboardActions): Html {
  const hasVersions = status.nodes.some(({ os }) => os.version !== null)
  const rows = status.nodes.map((node) => {
    const own = (node.alive && health?.machines.find(({ id }) => id === node.id)) || null
    return html`<tr>
<th scope="row">${node.name} <small class="mark">${marksOf(status, node)}</small>${actions.ofMachine(node, status)}</th>
<td data-name="state">${stateOf(node)}</td>
${meters(own, node.alive)}
<td data-name="address">${node.address ?? ''}</td>
<td data-name="connection">${pathText(node)}</td>${hasVersions ? html`<td data-name="OS">${node.os.version ?? ''}</td>` : ''}</tr>`
  })
  return html`<section id="machines" aria-labelledby="machines-title">
<h2 id="machines-title">Machines</h2>
<table><thead><tr><th scope="col">name</th><th scope="col">state</th><th scope="col" title="one-minute load average per CPU core">load</th><th scope="col">memory</th>
<th scope="col">disk</th><th scope="col">address</th><th scope="col">connection</th>${hasVersions ? html`<th scope="col">OS</th>` : ''}</tr></thead>
<tbody>${rows}</tbody></table>
${networkDiagram(status)}</section>`
}

const marksOf = ({ cluster }: StatusDocument, { id, role }: StatusNode): string =>
  id === cluster.leader ? `${role}, leader` : role

const stateOf = (node: StatusNode): Html =>
  node.alive
    ? html`${node.stage === null ? 'alive' : stageWord(node.stage, node.unready)}`
    : html`<strong class="bad">${node.lastSeenMs === null ? 'not seen yet' : `unreachable for ${durationText(node.lastSeenMs)}`}</strong>`

function meters(machine: MachineHealth | null, isAlive: boolean): Html {
  if (machine === null) {
    return html`<td colspan="3" class="unknown">${isAlive ? html`<small>usage unknown</small>` : ''}</td>`
  }
  const disk = machine.disks.toSorted((a, b) => b.used - a.used)[0]
  return html`${meter('load', machine.load, isBusy(machine))}${meter('memory', machine.memory, isMemoryNearlyFull(machine))}${
    disk === undefined ? html`<td></td>` : meter('disk', disk.used, isDiskNearlyFull(disk), disk.path)
  }`
}

const meter = (name: string, share: number, isFull: boolean, of = ''): Html =>
  html`<td data-name="${name}"><span class="meter"><progress class="${isFull ? 'bad' : 'good'}" max="100" value="${Math.min(100, Math.round(100 * share))}" aria-label="${name}"></progress>
${isFull ? html`<strong class="bad">${percent(share)} ${of}</strong>` : percent(share)}</span></td>`

function datastoreOf({ distribution }: StatusDocument): Html {
  const { kind, version, members } = distribution
  const { tone, text } = datastoreHealth(distribution)
  return html`<section id="datastore" aria-labelledby="datastore-title"${kind === 'none' ? html` hidden` : ''}>
<h2 id="datastore-title">Datastore</h2>
<p>${kind} ${version ?? ''} <span class="state ${tone}">${text}</span></p>
<ul>${members.map(
    (member) =>
      html`<li>${member.name}${member.voter ? '' : ', learner'}${member.healthy ? '' : html`, <strong class="bad">not healthy</strong>`}</li>`,
  )}</ul></section>`
}

function historyOf(history: readonly HistoryEntry[]): Html {
  const latest = history.slice(-HISTORY_MAX).toReversed()

  const line = ({ at, text, by }: HistoryEntry): Html =>
    html`<li>${at === null ? '' : html`<time datetime="${at}">${at.slice(0, 16).replace('T', ' ')}</time> `}${text}${
      by === null ? '' : html` <small>on ${by.where}</small>`
    }</li>`

  const older = latest.slice(HISTORY_SHOWN)
  return html`<section id="history" aria-labelledby="history-title">
<h2 id="history-title">History</h2>
<ol>${latest.slice(0, HISTORY_SHOWN).map(line)}</ol>
${older.length === 0 ? '' : html`<details id="history-older"><summary>${older.length} earlier</summary><ol>${older.map(line)}</ol></details>`}
</section>`
}
