/** Renders the action buttons for the cluster, each machine, a rollout, the disruption lock and problem hints. */
import { html } from 'hono/html'
import type { RunningWork } from '../../../core/status/overview/work.ts'
import {
  rolloutKind,
  type StatusDocument,
  type StatusNode,
  type StatusRollout,
} from '../../../core/status/status.ts'
import { type Html, renderWithCode } from '../markup.ts'
import type { DashboardActions } from '../render.ts'
import { type ActionRun, machinesOfForm } from './action-runs.ts'
import { DASHBOARD_ACTIONS } from './actions.ts'
import { hiddenInput } from './forms.ts'

type ActionLink = readonly [command: string, label: string, prefilled?: Readonly<Record<string, string>>]

export const formPath = (command: string): string => `do/${command.replace(' ', '-')}`

/** What the user of a private dashboard can do, and has started. */
export interface UserSession {
  readonly status: StatusDocument
  readonly token: string
  readonly listLink: Html
  /** Why the cluster would refuse all commands, or null if it accepts them. */
  readonly readOnlyReason: string | null
  /** False on an agent's socket, because only servers make backups. */
  readonly canBackUp: boolean
  /** The unfinished actions in this cluster. */
  readonly runs: readonly ActionRun[]
}

export function actionLinks(
  base: string,
  { status, token, listLink, readOnlyReason, canBackUp, runs }: UserSession,
): DashboardActions {
  const renderLinks = (links: readonly ActionLink[]): Html =>
    links.length === 0 || readOnlyReason !== null
      ? html``
      : html`<div class="actions">${links.map(
          ([command, label, prefilled = {}]) =>
            html`<a href="${base}/${formPath(command)}?${new URLSearchParams(prefilled).toString()}">${label}</a>`,
        )}</div>`

  const isWorkOf = (run: ActionRun, work: RunningWork): boolean =>
    work.kind === 'drain' && machinesOfForm(run.form, status).includes(work.node.id)

  function forWork(work: RunningWork): Html {
    if (work.kind === 'rollout') return renderLinks(rolloutLinks(work.rollout))
    if (work.kind === 'lock')
      return renderLinks([['lock break', 'break the lock', { number: String(work.lock.attempt) }]])
    if (work.kind === 'wait') return html``

    const ownRuns = runs.filter((run) => isWorkOf(run, work))
    return ownRuns.length > 0
      ? html`${ownRuns.map((run) => renderCancelButton(run, token))}`
      : renderLinks([['drain cancel', 'cancel', { node: work.node.id }]])
  }

  return {
    navigation: listLink,
    forWork,
    otherRuns: (allWork) =>
      runs
        .filter((run) => !allWork.some((work) => isWorkOf(run, work)))
        .map((run) => renderProgress(run, token)),
    forCluster: () =>
      readOnlyReason === null
        ? renderLinks(clusterLinks(status, canBackUp))
        : html`<p><small>This dashboard is read-only, because ${renderWithCode(readOnlyReason)}.</small></p>`,
    forMachine(node) {
      const links = readOnlyReason === null ? machineLinks(node, status) : []
      return links.length === 0
        ? html``
        : html`<details id="change-${node.id}"><summary>actions</summary>${renderLinks(links)}</details>`
    },
    forHint: (hint) => renderLinks(hintLinks(hint)),
  }
}

/** Shows what a running action waits for, with a button that cancels it. */
export function renderProgress(run: ActionRun, token: string): Html {
  const { action, values } = run.form
  const args = action.fields.flatMap(({ name, isOptional }) => (isOptional ? [] : values.get(name)))

  return html`<div class="work" id="run-${values.get('answer')}"><p><a href="${run.path}">${[action.title, ...args].join(': ')}</a></p>
<p role="status">${renderWithCode(run.note ?? 'In progress.')}</p>${action.isUninterruptible ? '' : renderCancelButton(run, token)}</div>`
}

const renderCancelButton = ({ path, cancellation }: ActionRun, token: string): Html =>
  cancellation.signal.aborted
    ? html`<p>Cancelling. A request that the cluster has already received may still take effect.</p>`
    : html`<form method="post" action="${path}">${hiddenInput('token', token)}<button>Cancel</button></form>`

function clusterLinks(
  { cluster, distribution, rollout, beside: siblingRollout }: StatusDocument,
  canBackUp: boolean,
): ActionLink[] {
  if (cluster.id === null) return []

  const backup: ActionLink[] =
    distribution.kind === 'none' || !canBackUp ? [] : [['snapshot save', 'back up the datastore']]

  // Offer to roll back a finished OS upgrade among the cluster's buttons, because a finished rollout has no buttons.
  const finishedUpgrade = [rollout, siblingRollout].find(
    (candidate) =>
      candidate !== null &&
      rolloutKind(candidate) === 'os' &&
      candidate.state === 'done' &&
      !candidate.isBack,
  )
  const rollback: ActionLink[] = finishedUpgrade
    ? [['rollout rollback', 'roll back the last upgrade', { os: 'on' }]]
    : []
  return [['upgrade', 'upgrade the OS'], ...backup, ...rollback]
}

function machineLinks({ id, name, role, alive }: StatusNode, { nodes }: StatusDocument): ActionLink[] {
  const isNameUnique = nodes.filter((other) => other.name === name).length === 1
  const node = isNameUnique ? name : id
  if (role === 'pending') return [['node approve', 'approve', { node }]]

  // The only server can neither leave nor become an agent.
  if (role === 'server' && nodes.every((other) => other.id === id || other.role !== 'server')) return []

  const promotion: ActionLink[] = alive ? [['node promote', 'promote', { node }]] : []
  return [
    ...(role === 'server' ? [['node demote', 'demote', { node }] as const] : promotion),
    ['node replace', 'replace', { old: node }],
    ['node remove', 'remove', { node }],
    ['node revoke', 'revoke', { node }],
  ]
}

function rolloutLinks(rollout: StatusRollout): ActionLink[] {
  const { state, isBack } = rollout
  const kind = rolloutKind(rollout)
  const prefilled: Record<string, string> = kind === 'os' ? { os: 'on' } : {}
  if (state === 'done') return []

  const resume: ActionLink[] = state === 'aborted' ? [] : [['rollout resume', 'resume', prefilled]]
  const pauseOrResume: ActionLink[] = state === 'running' ? [['rollout pause', 'pause', prefilled]] : resume
  const abort: ActionLink[] = state === 'aborted' ? [] : [['rollout abort', 'abort', prefilled]]
  const rollbackValues = kind === 'os' ? prefilled : { settings: 'on' }
  const rollback: ActionLink[] = isBack ? [] : [['rollout rollback', 'roll back', rollbackValues]]

  if (kind === 'command') return [...pauseOrResume, ...abort]
  return kind === 'os' ? [...pauseOrResume, ...abort, ...rollback] : [...pauseOrResume, ...rollback]
}

/** Turns the muster commands in a hint into links to prefilled forms. Placeholders such as NODE are left blank. */
function hintLinks(hint: string): ActionLink[] {
  const links = [...hint.matchAll(/`muster (?:--cluster \S+ )?([^`]+)`/g)].flatMap(([, line = '']) => {
    const words = line.split(' ')
    const command = [words.slice(0, 2).join(' '), words[0] ?? ''].find((path) => DASHBOARD_ACTIONS.has(path))
    if (command === undefined) return []

    const args = words.slice(command.split(' ').length)
    const flags = args.flatMap((arg) => (arg.startsWith('--') ? [[arg.slice(2), 'on'] as const] : []))
    if (flags.some(([flag]) => flag === 'help')) return []

    const values = args.filter((arg) => !arg.startsWith('--'))
    const fields = DASHBOARD_ACTIONS.get(command)?.fields.flatMap(({ name }, index) => {
      const value = values[index]
      return value === undefined || /^[A-Z]+$/.test(value) ? [] : [[name, value] as const]
    })
    return [[command, command, Object.fromEntries([...(fields ?? []), ...flags])] as const]
  })

  return links.filter(
    ([command], index) => links.findIndex(([otherCommand]) => otherCommand === command) === index,
  )
}
