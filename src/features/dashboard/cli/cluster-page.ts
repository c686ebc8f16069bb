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
import {
  type CommandOptions,
  findMachines,
  REASON_LENGTH_MAX,
} from '../../../cli/framework/cluster-command.ts'
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import type { Context, SocketOption } from '../../../cli/framework/context.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import type { StatusDocument, StatusNode } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../../volumes/api.ts'
import type { VolumeListing } from '../../volumes/core/listing.ts'
import { SCRIPT, STYLE } from '../assets.ts'
import { type Html, renderWithCode } from '../markup.ts'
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
  readonly results: ActionResults
  /** Aborts when the user presses Ctrl-C. */
  readonly interruptSignal: AbortSignal
}

/** How long the volume list is cached, so that Kubernetes is not queried on every 2 s refresh of the dashboard. */
const VOLUMES_CACHE_TTL_MS = 10_000
/** The timeout for listing volumes. Keep it below 5 s, because a slower refresh shows the daemon as unreachable. */
const VOLUMES_TIMEOUT_MS = 4_000
const volumesByCluster = new Map<string, Promise<VolumeListing | null>>()

/** Lists a cluster's volumes. Returns null on failure, so that the rest of the dashboard is still shown. */
function listVolumes(client: DaemonClient, base: string): Promise<VolumeListing | null> {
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

export function clusterRoutes(page: ClusterPage): Hono {
  const { base } = page
  const routes = new Hono()
  const context = withAbortSignal(page.context, page.interruptSignal)
  const handlers = new ClusterPageHandlers({ ...page, context })

  addAssets(routes, base, STYLE, SCRIPT)
  routes.get(`${base}/`, async (request) => request.html(await handlers.renderOverview()))

  for (const [command, action] of DASHBOARD_ACTIONS) {
    const path = `${base}/${formPath(command)}`
    routes.get(path, async (request) => {
      const formValues = new URL(request.req.url).searchParams
      return request.html(await handlers.renderForm({ action, path, formValues }))
    })
    routes.post(path, async (request) => {
      const formValues = new URLSearchParams(await request.req.text())
      const resultId = await handlers.submitForm({ action, path, formValues })
      return request.redirect(`${base}/answers/${resultId}`, 303)
    })
  }

  routes.get(`${base}/answers/:id`, (request) => {
    const actionResult = page.results.get(request.req.param('id'))
    if (actionResult === undefined) {
      const body = html`<p>The history shows what was done.</p>`
      return request.html(smallPage('This result is no longer available', base, body), 404)
    }

    const { title, result } = actionResult
    if (result !== null) return request.html(smallPage(title, base, result))
    return request.html(smallPage(title, base, html`<p role="status">In progress.</p>`, true))
  })

  addErrorPages(routes, base, context.cluster())
  return routes
}

/** An action's form, with the values that the user has entered so far. */
interface ActionForm {
  readonly action: DashboardAction
  readonly path: string
  readonly formValues: URLSearchParams
}

class ClusterPageHandlers {
  readonly #page: ClusterPage
  readonly #client: DaemonClient

  constructor(page: ClusterPage) {
    this.#page = page
    this.#client = page.context.connect(page.options)
  }

  async renderOverview(): Promise<Html> {
    const { base, context } = this.#page
    const [status, history, health, volumes] = await Promise.all([
      this.#client.status(),
      this.#client.history(),
      this.#client.health(),
      listVolumes(this.#client, base),
    ])
    return renderDashboard({ status, health, history, volumes }, context.io.now(), actionLinks(base))
  }

  /** Asks for the action's arguments, or for confirmation once all required arguments are present. */
  async renderForm(form: ActionForm): Promise<Html> {
    const { base, options, context } = this.#page
    const { action, path, formValues } = form
    const isIncomplete = action.fields.some(
      ({ name, isOptional }) => !isOptional && !formValues.get(name)?.trim(),
    )

    const status = await this.#client.status()
    if (isIncomplete) {
      return smallPage(action.title, base, renderEntryForm(action, formValues, path, status.nodes))
    }

    const prepared = await action.prepare(formValues, options, context)
    return smallPage(action.title, base, this.#renderConfirmation(form, prepared, status))
  }

  /** Starts the action, unless this form was submitted before. Returns the ID of its result. */
  async submitForm(form: ActionForm): Promise<string> {
    const { results } = this.#page
    const submittedId = form.formValues.get('answer') ?? ''
    const id = FORM_ID_PATTERN.test(submittedId) ? submittedId : randomUUID()
    if (results.has(id)) return id

    const actionResult: ActionResult = { title: form.action.title, result: null }
    results.set(id, actionResult)
    for (const oldId of [...results.keys()].slice(0, -RESULTS_MAX)) results.delete(oldId)

    await Promise.race([this.#execute(form, actionResult), sleep(RESULT_WAIT_TIMEOUT_MS)])
    return id
  }

  /** Runs the action, and stores its outcome in `actionResult`. */
  async #execute(form: ActionForm, actionResult: ActionResult): Promise<void> {
    const { options, context } = this.#page
    const { action, formValues } = form
    const reason = formValues.get('why')?.trim()
    let prepared: PreparedAction | null = null

    try {
      prepared = await action.prepare(formValues, options, context)
      const status = await this.#client.status()
      const hasSubjectChanged =
        formValues.has('subject') && formValues.get('subject') !== formSubject(action, formValues, status)
      if (hasSubjectChanged) {
        actionResult.result = html`<p role="alert" class="warn">Nothing was done, because the machine or rollout has changed since you opened the form. Check and confirm again.</p>
${this.#renderConfirmation(form, prepared, status)}`
        return
      }

      const message = await prepared.execute({ ...options, ...(reason && { why: reason }) }, status)
      actionResult.result = html`<p role="status">${withClusterOption(sanitizeText(message), context.cluster())}</p>`
    } catch (error) {
      if (prepared === null) actionResult.title = 'Nothing was done'
      actionResult.result = errorHtml(error, context.cluster())
    }
  }

  #renderConfirmation(
    { action, path, formValues }: ActionForm,
    prepared: PreparedAction,
    status: StatusDocument,
  ): Html {
    const { token, context } = this.#page
    const cluster = context.cluster() ?? status.cluster.network
    return renderConfirmationForm(action, prepared, formValues, { path, token, status, cluster })
  }
}

const renderEntryForm = (
  { description, fields }: DashboardAction,
  formValues: URLSearchParams,
  path: string,
  nodes: readonly StatusNode[],
): Html => html`<section><p>${renderWithCode(description)}</p>
<form action="${path}">
${fields.map((field) => renderInput(field, formValues.get(field.name)))}
<datalist id="machines">${nodes.map(({ name, role }) => html`<option value="${name}">${role}</option>`)}</datalist>
<button>Next</button></form></section>`

function renderInput({ name, label, kind, isOptional }: ActionField, value: string | null): Html {
  if (kind === 'flag') return renderCheckbox(name, label, value !== null)
  const listAttribute = kind === 'machine' ? html` list="machines"` : ''
  const requiredAttribute = isOptional ? '' : html` required`
  return html`<label>${name} <small>${renderWithCode(label)}</small><input name="${name}" value="${value ?? ''}" autocomplete="off"${listAttribute}${requiredAttribute}></label>`
}

const renderCheckbox = (name: string, label: string, isChosen: boolean): Html =>
  html`<label><input type="checkbox" name="${name}" value="on"${isChosen ? html` checked` : ''}> ${name} <small>${renderWithCode(label)}</small></label>`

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
    kind === 'machine' ? findMachines(formValues.get(name) ?? '', nodes).map(({ id }) => id) : [],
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

  return html`<section><p>${renderWithCode(description)}</p>
<dl><dt><small>cluster</small></dt><dd>${cluster}</dd>${fixedFields.flatMap(({ name }) => (formValues.get(name) ? [html`<dt><small>${name}</small></dt><dd>${formValues.get(name)}</dd>`] : []))}</dl>
${question.length === 0 ? '' : html`<pre id="question">${question.join('\n')}</pre>`}
<form method="post" action="${path}">
<input type="hidden" name="token" value="${token}">
<input type="hidden" name="answer" value="${randomUUID()}">
<input type="hidden" name="subject" value="${formSubject(action, formValues, status)}">
${editableFields.map((field) => renderInput(field, formValues.get(field.name)))}
${fixedFields.flatMap(({ name }) => (formValues.get(name) ? [html`<input type="hidden" name="${name}" value="${formValues.get(name)}">`] : []))}
${Object.entries(flags).map(([flag, label]) => renderCheckbox(flag, label, formValues.has(flag)))}
${takesReason ? html`<label>reason <small>optional; recorded in the cluster’s history</small><input name="why" maxlength="${REASON_LENGTH_MAX}" autocomplete="off"></label>` : ''}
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
