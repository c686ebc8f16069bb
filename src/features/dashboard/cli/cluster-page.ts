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
const RESULT_WAIT_TIMEOUT_MS = 2_000
const FORM_ID_PATTERN = /^[0-9a-f-]{36}$/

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
const VOLUMES_CACHE_TTL_MS = 10_000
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
  setTimeout(() => volumesByCluster.delete(base), VOLUMES_CACHE_TTL_MS).unref()
  return listing
}

export function clusterRoutes({
  base,
  token,
  options,
  answers: results,
  leaving: interruptSignal,
  ...page
}: ClusterPage): Hono {
  const routes = new Hono()
  const context = withAbortSignal(page.context, interruptSignal)
  const client = context.connect(options)

  const renderPage = (title: string, body: Html, isRunning = false): Html =>
    smallPage(title, base, body, isRunning)

  const buildFormTarget = (path: string, status: StatusDocument): FormTarget => ({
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

  for (const [command, action] of DASHBOARD_ACTIONS) {
    const path = `${base}/${formPath(command)}`
    routes.get(path, async (request) => {
      const formValues = new URL(request.req.url).searchParams
      const isIncomplete = action.fields.some(
        ({ name, isOptional }) => !isOptional && !formValues.get(name)?.trim(),
      )
      if (isIncomplete) {
        return request.html(
          renderPage(action.title, renderEntryForm(action, formValues, path, (await client.status()).nodes)),
        )
      }

      const status = await client.status()
      const prepared = await action.prepare(formValues, options, context)
      return request.html(
        renderPage(
          action.title,
          renderConfirmationForm(action, prepared, formValues, buildFormTarget(path, status)),
        ),
      )
    })

    routes.post(path, async (request) => {
      const formValues = new URLSearchParams(await request.req.text())
      const submittedId = formValues.get('answer') ?? ''
      const id = FORM_ID_PATTERN.test(submittedId) ? submittedId : randomUUID()
      if (!results.has(id)) {
        const actionResult: ActionResult = { title: action.title, result: null }
        results.set(id, actionResult)
        for (const oldId of [...results.keys()].slice(0, -RESULTS_MAX)) results.delete(oldId)
        await Promise.race([execute(action, formValues, path, actionResult), sleep(RESULT_WAIT_TIMEOUT_MS)])
      }
      return request.redirect(`${base}/answers/${id}`, 303)
    })
  }

  async function execute(
    action: DashboardAction,
    formValues: URLSearchParams,
    path: string,
    actionResult: ActionResult,
  ): Promise<void> {
    const reason = formValues.get('why')?.trim()
    let prepared: PreparedAction | null = null
    try {
      prepared = await action.prepare(formValues, options, context)
      const status = await client.status()
      if (
        formValues.has('subject') &&
        formValues.get('subject') !== formSubject(action, formValues, status)
      ) {
        actionResult.result = html`<p role="alert" class="warn">Nothing was done, because the machine or rollout has changed since you opened the form. Check and confirm again.</p>
${renderConfirmationForm(action, prepared, formValues, buildFormTarget(path, status))}`
        return
      }

      const message = await prepared.execute({ ...options, ...(reason && { why: reason }) }, status)
      actionResult.result = html`<p role="status">${withClusterOption(plain(message), context.cluster())}</p>`
    } catch (error) {
      if (prepared === null) actionResult.title = 'Nothing was done'
      actionResult.result = errorHtml(error, context.cluster())
    }
  }

  routes.get(`${base}/answers/:id`, (request) => {
    const actionResult = results.get(request.req.param('id'))
    if (actionResult === undefined) {
      return request.html(
        renderPage('This result is no longer available', html`<p>The history shows what was done.</p>`),
        404,
      )
    }
    if (actionResult.result !== null) return request.html(renderPage(actionResult.title, actionResult.result))
    return request.html(renderPage(actionResult.title, html`<p role="status">In progress.</p>`, true))
  })

  addErrorPages(routes, base, context.cluster())
  return routes
}

const renderEntryForm = (
  { description, fields }: DashboardAction,
  formValues: URLSearchParams,
  path: string,
  nodes: readonly StatusNode[],
): Html => html`<section><p>${withCode(description)}</p>
<form action="${path}">
${fields.map((field) => renderInput(field, formValues.get(field.name)))}
<datalist id="machines">${nodes.map(({ name, role }) => html`<option value="${name}">${role}</option>`)}</datalist>
<button>Next</button></form></section>`

function renderInput({ name, label, kind, isOptional }: ActionField, value: string | null): Html {
  if (kind === 'flag') return renderCheckbox(name, label, value !== null)
  const listAttribute = kind === 'machine' ? html` list="machines"` : ''
  const requiredAttribute = isOptional ? '' : html` required`
  return html`<label>${name} <small>${withCode(label)}</small><input name="${name}" value="${value ?? ''}" autocomplete="off"${listAttribute}${requiredAttribute}></label>`
}

const renderCheckbox = (name: string, label: string, isChosen: boolean): Html =>
  html`<label><input type="checkbox" name="${name}" value="on"${isChosen ? html` checked` : ''}> ${name} <small>${withCode(label)}</small></label>`

interface FormTarget {
  readonly path: string
  readonly token: string
  readonly cluster: string
  readonly status: StatusDocument
}

/** Identifies the cluster and the machines or rollouts that a form is about, which can change while the form is open. */
function formSubject(
  { fields }: DashboardAction,
  formValues: URLSearchParams,
  { cluster, nodes, rollout, beside: siblingRollout }: StatusDocument,
): string {
  const machines = fields.flatMap(({ name, kind }) =>
    kind === 'machine' ? machinesNamed(formValues.get(name) ?? '', nodes).map(({ id }) => id) : [],
  )
  const rollouts = [rollout, siblingRollout].flatMap((candidate) =>
    candidate === null ? [] : `${candidate.kind}-${candidate.number}`,
  )
  return [cluster.id, ...(machines.length > 0 ? machines : rollouts)].join()
}

/** Renders the form that confirms a dashboard action. It has input fields only if all arguments are optional. */
const renderConfirmationForm = (
  action: DashboardAction,
  { question }: PreparedAction,
  formValues: URLSearchParams,
  { path, token, cluster, status }: FormTarget,
): Html => {
  const { description, fields, flags, takesReason } = action
  const fixedFields = fields.some(({ isOptional }) => !isOptional) ? fields : []
  const editableFields = fixedFields.length === 0 ? fields : []

  return html`<section><p>${withCode(description)}</p>
<dl><dt><small>cluster</small></dt><dd>${cluster}</dd>${fixedFields.flatMap(({ name }) => (formValues.get(name) ? [html`<dt><small>${name}</small></dt><dd>${formValues.get(name)}</dd>`] : []))}</dl>
${question.length === 0 ? '' : html`<pre id="question">${question.join('\n')}</pre>`}
<form method="post" action="${path}">
<input type="hidden" name="token" value="${token}">
<input type="hidden" name="answer" value="${randomUUID()}">
<input type="hidden" name="subject" value="${formSubject(action, formValues, status)}">
${editableFields.map((field) => renderInput(field, formValues.get(field.name)))}
${fixedFields.flatMap(({ name }) => (formValues.get(name) ? [html`<input type="hidden" name="${name}" value="${formValues.get(name)}">`] : []))}
${Object.entries(flags).map(([flag, label]) => renderCheckbox(flag, label, formValues.has(flag)))}
${takesReason ? html`<label>reason <small>optional; recorded in the cluster’s history</small><input name="why" maxlength="${WHY_MAX}" autocomplete="off"></label>` : ''}
<button>Continue</button></form></section>`
}

/** Cancels running dashboard actions on Ctrl-C, so that an image that is still being prepared is not rolled out. */
const withAbortSignal = (context: Context, signal: AbortSignal): Context => ({
  ...context,
  connect(options) {
    const client = context.connect(options)
    return {
      ...client,
      image: (imageRequest) => client.image(imageRequest, signal),
      async order(command, issuer) {
        signal.throwIfAborted()
        return await client.order(command, issuer)
      },
    }
  },
})
