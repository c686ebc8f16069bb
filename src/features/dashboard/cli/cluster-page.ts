/**
 * Serves the routes for one cluster in `muster dashboard`. The result of an action has its own URL, so that
 * reloading the result does not repeat the action.
 *
 *     GET  BASE/                  shows the cluster
 *     GET  BASE/do/node-remove    asks for the arguments of `muster node remove`, then for confirmation
 *     POST BASE/do/node-remove    runs the command
 *     GET  BASE/answers/ID        shows the result
 */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { Hono } from 'hono'
import { html } from 'hono/html'
import { type CommandOptions, machinesNamed, WHY_MAX } from '../../../cli/framework/cluster-command.ts'
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import type { Context, SocketOption } from '../../../cli/framework/context.ts'
import { plain } from '../../../cli/terminal/plain.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../../volumes/api.ts'
import type { Listing } from '../../volumes/core/listing.ts'
import { SCRIPT, STYLE } from '../assets.ts'
import { type Html, withCode } from '../markup.ts'
import { renderDashboard } from '../render.ts'
import { actionLinks, formPath } from './action-links.ts'
import { type ActionField, DASHBOARD_ACTIONS, type DashboardAction, type PreparedAction } from './actions.ts'
import { addAssets, addErrorPages, errorHtml, smallPage } from './layout.ts'

const RESULTS_MAX = 64
/** How long a POST waits for its action to finish before it redirects to a progress page. */
const RESULT_WAIT_MS = 2_000
const ID = /^[0-9a-f-]{36}$/

interface ActionResult {
  title: string
  /** The action's rendered result, or null while the action is running. */
  result: Html | null
}
/** Action results by form ID, so that submitting a form twice runs its action only once. */
export type ActionResults = Map<string, ActionResult>

export interface ClusterPage {
  readonly base: string
  readonly token: string
  readonly context: Context
  readonly options: SocketOption & Pick<CommandOptions, 'key'>
  readonly answers: ActionResults
  /** Aborts when the user presses Ctrl-C. */
  readonly leaving: AbortSignal
}

/** How long the volume list is cached, so that Kubernetes is not queried on every 2 s refresh of the dashboard. */
const VOLUMES_CACHE_MS = 10_000
/** The timeout for listing volumes. Keep it below 5 s, because a slower refresh shows the daemon as unreachable. */
const VOLUMES_TIMEOUT_MS = 4_000
const volumesByCluster = new Map<string, Promise<Listing | null>>()

/** Lists a cluster's volumes. Returns null on failure, so that the rest of the dashboard is still shown. */
function listVolumes(client: DaemonClient, base: string): Promise<Listing | null> {
  const cached = volumesByCluster.get(base)
  if (cached !== undefined) return cached
  const listing = client
    .routes(VOLUME_ROUTES)
    .localVolumes({ brief: '1' }, AbortSignal.timeout(VOLUMES_TIMEOUT_MS))
    .then(
      (result) => (result.ok ? result : null),
      () => null,
    )
  volumesByCluster.set(base, listing)
  setTimeout(() => volumesByCluster.delete(base), VOLUMES_CACHE_MS).unref()
  return listing
}

export function clusterRoutes({ base, token, options, answers, leaving, ...site }: ClusterPage): Hono {
  const routes = new Hono()
  const context = abortedBy(site.context, leaving)
  const client = context.connect(options)

  const frame = (title: string, body: Html, isRunning = false): Html =>
    smallPage(title, base, body, isRunning)

  const formFor = (path: string, status: StatusDocument): FormTarget => ({
    path,
    token,
    status,
    cluster: context.cluster() ?? status.cluster.network,
  })

  addAssets(routes, base, STYLE, SCRIPT)

  routes.get(`${base}/`, async (request) => {
    const [status, history, health, volumes] = await Promise.all([
      client.status(),
      client.history(),
      client.health(),
      listVolumes(client, base),
    ])
    return request.html(
      renderDashboard({ status, health, history, volumes }, context.io.now(), actionLinks(base)),
    )
  })

  for (const [words, action] of DASHBOARD_ACTIONS) {
    const path = `${base}/${formPath(words)}`
    routes.get(path, async (request) => {
      const given = new URL(request.req.url).searchParams
      const isIncomplete = action.fields.some(
        ({ name, isOptional }) => !isOptional && !given.get(name)?.trim(),
      )
      if (isIncomplete) {
        return request.html(
          frame(action.title, entryForm(action, given, path, (await client.status()).nodes)),
        )
      }
      const status = await client.status()
      const prepared = await action.prepare(given, options, context)
      return request.html(
        frame(action.title, confirmationForm(action, prepared, given, formFor(path, status))),
      )
    })
    routes.post(path, async (request) => {
      const given = new URLSearchParams(await request.req.text())
      const asked = given.get('answer') ?? ''
      const id = ID.test(asked) ? asked : randomUUID()
      if (!answers.has(id)) {
        const answer: ActionResult = { title: action.title, result: null }
        answers.set(id, answer)
        for (const old of [...answers.keys()].slice(0, -RESULTS_MAX)) answers.delete(old)
        await Promise.race([execute(action, given, path, answer), sleep(RESULT_WAIT_MS)])
      }
      return request.redirect(`${base}/answers/${id}`, 303)
    })
  }

  async function execute(
    action: DashboardAction,
    given: URLSearchParams,
    path: string,
    answer: ActionResult,
  ): Promise<void> {
    const why = given.get('why')?.trim()
    let prepared: PreparedAction | null = null
    try {
      prepared = await action.prepare(given, options, context)
      const status = await client.status()
      if (given.has('subject') && given.get('subject') !== subjectOf(action, given, status)) {
        answer.result = html`<p role="alert" class="warn">Nothing was done, because the machine or rollout has changed since you opened the form. Check and confirm again.</p>
${confirmationForm(action, prepared, given, formFor(path, status))}`
        return
      }
      const message = await prepared.execute({ ...options, ...(why && { why }) }, status)
      answer.result = html`<p role="status">${withClusterOption(plain(message), context.cluster())}</p>`
    } catch (error) {
      if (prepared === null) answer.title = 'Nothing was done'
      answer.result = errorHtml(error, context.cluster())
    }
  }

  routes.get(`${base}/answers/:id`, (request) => {
    const answer = answers.get(request.req.param('id'))
    if (answer === undefined) {
      return request.html(
        frame('This result is no longer available', html`<p>The history shows what was done.</p>`),
        404,
      )
    }
    if (answer.result !== null) return request.html(frame(answer.title, answer.result))
    return request.html(frame(answer.title, html`<p role="status">In progress.</p>`, true))
  })
  addErrorPages(routes, base, context.cluster())
  return routes
}

const entryForm = (
  { description, fields }: DashboardAction,
  given: URLSearchParams,
  path: string,
  nodes: readonly StatusNode[],
): Html => html`<section><p>${withCode(description)}</p>
<form action="${path}">
${fields.map((field) => inputOf(field, given.get(field.name)))}
<datalist id="machines">${nodes.map(({ name, role }) => html`<option value="${name}">${role}</option>`)}</datalist>
<button>Next</button></form></section>`

function inputOf({ name, label, kind, isOptional }: ActionField, value: string | null): Html {
  if (kind === 'flag') return checkbox(name, label, value !== null)
  const list = kind === 'machine' ? html` list="machines"` : ''
  const need = isOptional ? '' : html` required`
  return html`<label>${name} <small>${withCode(label)}</small><input name="${name}" value="${value ?? ''}" autocomplete="off"${list}${need}></label>`
}

const checkbox = (name: string, label: string, isChosen: boolean): Html =>
  html`<label><input type="checkbox" name="${name}" value="on"${isChosen ? html` checked` : ''}> ${name} <small>${withCode(label)}</small></label>`

interface FormTarget {
  readonly path: string
  readonly token: string
  readonly cluster: string
  readonly status: StatusDocument
}

/** Identifies the cluster and the machines or rollouts that a form is about, which can change while the form is open. */
function subjectOf(
  { fields }: DashboardAction,
  given: URLSearchParams,
  { cluster, nodes, rollout, beside }: StatusDocument,
): string {
  const machines = fields.flatMap(({ name, kind }) =>
    kind === 'machine' ? machinesNamed(given.get(name) ?? '', nodes).map(({ id }) => id) : [],
  )
  const rollouts = [rollout, beside].flatMap((each) => (each === null ? [] : `${each.kind}-${each.number}`))
  return [cluster.id, ...(machines.length > 0 ? machines : rollouts)].join()
}

/** Renders the form that confirms a dashboard action. It has input fields only if all arguments are optional. */
const confirmationForm = (
  action: DashboardAction,
  { question }: PreparedAction,
  given: URLSearchParams,
  { path, token, cluster, status }: FormTarget,
): Html => {
  const { description, fields, flags, takesReason } = action
  const known = fields.some(({ isOptional }) => !isOptional) ? fields : []
  const open = known.length === 0 ? fields : []
  return html`<section><p>${withCode(description)}</p>
<dl><dt><small>cluster</small></dt><dd>${cluster}</dd>${known.flatMap(({ name }) => (given.get(name) ? [html`<dt><small>${name}</small></dt><dd>${given.get(name)}</dd>`] : []))}</dl>
${question.length === 0 ? '' : html`<pre id="question">${question.join('\n')}</pre>`}
<form method="post" action="${path}">
<input type="hidden" name="token" value="${token}">
<input type="hidden" name="answer" value="${randomUUID()}">
<input type="hidden" name="subject" value="${subjectOf(action, given, status)}">
${open.map((field) => inputOf(field, given.get(field.name)))}
${known.flatMap(({ name }) => (given.get(name) ? [html`<input type="hidden" name="${name}" value="${given.get(name)}">`] : []))}
${Object.entries(flags).map(([flag, label]) => checkbox(flag, label, given.has(flag)))}
${takesReason ? html`<label>reason <small>optional; recorded in the cluster’s history</small><input name="why" maxlength="${WHY_MAX}" autocomplete="off"></label>` : ''}
<button>Continue</button></form></section>`
}

/** Cancels running dashboard actions on Ctrl-C, so that an image that is still being prepared is not rolled out. */
const abortedBy = (context: Context, signal: AbortSignal): Context => ({
  ...context,
  connect(options) {
    const client = context.connect(options)
    return {
      ...client,
      image: (wanted) => client.image(wanted, signal),
      async order(command, by) {
        signal.throwIfAborted()
        return await client.order(command, by)
      },
    }
  },
})
