/** Renders the action buttons for the cluster, each machine, a rollout, the disruption lock and problem hints. */
import { html } from 'hono/html'
import {
  rolloutKind,
  type StatusDocument,
  type StatusNode,
  type StatusRollout,
} from '../../../core/status/status.ts'
import type { Html } from '../markup.ts'
import type { DashboardActions } from '../render.ts'
import { DASHBOARD_ACTIONS } from './actions.ts'

type Link = readonly [words: string, label: string, known?: Readonly<Record<string, string>>]

export const formPath = (words: string): string => `do/${words.replace(' ', '-')}`

export function actionLinks(base: string): DashboardActions {
  const row = (links: readonly Link[]): Html =>
    links.length === 0
      ? html``
      : html`<div class="actions">${links.map(
          ([words, label, known = {}]) =>
            html`<a href="${base}/${formPath(words)}?${new URLSearchParams(known).toString()}">${label}</a>`,
        )}</div>`

  return {
    ofCluster: (status) => row(forCluster(status)),
    ofMachine: (node, status) =>
      html`<details id="change-${node.id}"><summary>actions</summary>${row(forMachine(node, status))}</details>`,
    ofRollout: (rollout) => row(forRollout(rollout)),
    ofLock: ({ attempt }) => row([['lock break', 'break the lock', { number: String(attempt) }]]),
    ofHint: (hint) => row(inHint(hint)),
  }
}

function forCluster({ cluster, distribution, rollout, beside }: StatusDocument): Link[] {
  if (cluster.id === null) return []
  const backup: Link[] = distribution.kind === 'none' ? [] : [['snapshot save', 'back up the datastore']]
  // Offer to roll back a finished OS upgrade among the cluster's buttons, because a finished rollout has no buttons.
  const done = [rollout, beside].find(
    (one) => one !== null && rolloutKind(one) === 'os' && one.state === 'done' && !one.isBack,
  )
  const back: Link[] = done ? [['rollout rollback', 'roll back the last upgrade', { os: 'on' }]] : []
  return [['upgrade', 'upgrade the OS'], ...backup, ...back]
}

function forMachine({ id, name, role }: StatusNode, { nodes }: StatusDocument): Link[] {
  const isNameUnique = nodes.filter((other) => other.name === name).length === 1
  const node = isNameUnique ? name : id
  if (role === 'pending') return [['node approve', 'approve', { node }]]
  const other: Link =
    role === 'server' ? ['node demote', 'demote', { node }] : ['node promote', 'promote', { node }]
  return [
    other,
    ['node replace', 'replace', { old: node }],
    ['node remove', 'remove', { node }],
    ['node revoke', 'revoke', { node }],
  ]
}

function forRollout(rollout: StatusRollout): Link[] {
  const { state, isBack } = rollout
  const kind = rolloutKind(rollout)
  const known: Record<string, string> = kind === 'os' ? { os: 'on' } : {}
  if (state === 'done') return []
  const pauseOrResume: Link[] =
    state === 'running'
      ? [['rollout pause', 'pause', known]]
      : state === 'aborted'
        ? []
        : [['rollout resume', 'resume', known]]
  const abort: Link[] = state === 'aborted' ? [] : [['rollout abort', 'abort', known]]
  const back: Link[] = isBack
    ? []
    : [['rollout rollback', 'roll back', kind === 'os' ? known : { settings: 'on' }]]
  if (kind === 'command') return [...pauseOrResume, ...abort]
  return kind === 'os' ? [...pauseOrResume, ...abort, ...back] : [...pauseOrResume, ...back]
}

/** Turns the muster commands in a hint into links to prefilled forms. Placeholders such as NODE are left blank. */
function inHint(hint: string): Link[] {
  const links = [...hint.matchAll(/`muster (?:--cluster \S+ )?([^`]+)`/g)].flatMap(([, line = '']) => {
    const words = line.split(' ')
    const found = [words.slice(0, 2).join(' '), words[0] ?? ''].find((path) => DASHBOARD_ACTIONS.has(path))
    if (found === undefined) return []
    const rest = words.slice(found.split(' ').length)
    const flags = rest.flatMap((word) => (word.startsWith('--') ? [[word.slice(2), 'on'] as const] : []))
    if (flags.some(([flag]) => flag === 'help')) return []
    const values = rest.filter((word) => !word.startsWith('--'))
    const fields = DASHBOARD_ACTIONS.get(found)?.fields.flatMap(({ name }, at) => {
      const value = values[at]
      return value === undefined || /^[A-Z]+$/.test(value) ? [] : [[name, value] as const]
    })
    return [[found, found, Object.fromEntries([...(fields ?? []), ...flags])] as const]
  })
  return links.filter(([found], at) => links.findIndex(([other]) => other === found) === at)
}
