/**
 * Serves the routes for one cluster in `muster dashboard`. A run of an action has its own URL, so that reloading its
 * result does not repeat the action.
 *
 *     GET  BASE/                  shows the cluster
 *     GET  BASE/do/node-remove    asks for the arguments of `muster node remove`, then for confirmation
 *     POST BASE/do/node-remove    runs the command
 *     GET  BASE/answers/ID        shows the progress, then the result
 *     POST BASE/answers/ID        cancels the command
 */

import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { Hono } from 'hono'
import { html } from 'hono/html'
import type { CommandOptions } from '../../../cli/framework/cluster-command.ts'
import type { Context, SocketOption } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import type { StatusDocument } from '../../../core/status/status.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { VOLUME_ROUTES } from '../../volumes/api.ts'
import type { VolumeListing } from '../../volumes/core/listing.ts'
import { REFRESH_SECONDS } from '../assets.ts'
import { type Html, renderWithCode } from '../markup.ts'
import { renderDashboard } from '../render.ts'
import { readOnlyReason } from './access.ts'
import { actionLinks, formPath, renderProgress } from './action-links.ts'
import { type ActionForm, type ActionRun, type ActionRuns, runAction } from './action-runs.ts'
import { DASHBOARD_ACTIONS } from './actions.ts'
import { checkFields, formSubject, isComplete, renderConfirmationForm, renderEntryForm } from './forms.ts'
import { addErrorPages, errorHtml, linkButton, messageHtml, smallPage } from './layout.ts'

/** How long a POST waits for its action to finish before it redirects to the action's progress. */
const RESULT_WAIT_TIMEOUT_MS = 2_000
const FORM_ID_PATTERN = /^[0-9a-f-]{36}$/

export interface ClusterPage {
  readonly base: string
  readonly token: string
  readonly context: Context
  readonly options: SocketOption & Pick<CommandOptions, 'key'>
  readonly runs: ActionRuns
  /** The link to the list of clusters. It is empty if the dashboard has only one cluster. */
  readonly listLink: Html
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
  const { base, runs, context, listLink } = page
  const routes = new Hono()
  const handlers = new ClusterPageHandlers(page)

  routes.get(`${base}/`, async (request) => request.html(await handlers.renderCluster()))

  for (const [command, action] of DASHBOARD_ACTIONS) {
    const path = `${base}/${formPath(command)}`
    const readForm = (query: string): ActionForm => {
      const entries = [...new URLSearchParams(query)].map(([name, value]): [string, string] => [
        name,
        value.trim(),
      ])
      return { action, path, values: new URLSearchParams(entries) }
    }

    routes.get(path, async (request) =>
      request.html(await handlers.renderForm(readForm(new URL(request.req.url).search))),
    )
    routes.post(path, async (request) =>
      request.redirect(await handlers.submitForm(readForm(await request.req.text())), 303),
    )
  }

  routes.on(['GET', 'POST'], `${base}/answers/:id`, async (request) => {
    const run = runs.get(`${base}/answers/${request.req.param('id')}`)
    if (run === undefined) {
      const body = html`<p>The history shows what was done.</p>${linkButton(`${base}/`, 'Back')}`
      return request.html(smallPage('This result is no longer available', body), 404)
    }
    if (request.req.method !== 'POST') return request.html(await handlers.renderRun(run))

    run.cancellation.abort()
    return request.redirect(run.path, 303)
  })

  addErrorPages(routes, base, listLink, context.cluster())
  return routes
}

class ClusterPageHandlers {
  readonly #page: ClusterPage
  readonly #client: DaemonClient

  constructor(page: ClusterPage) {
    this.#page = page
    this.#client = page.context.connect(page.options)
  }

  async renderCluster(): Promise<Html> {
    const { base, token, context, runs, listLink } = this.#page
    const [status, history, health, volumes] = await Promise.all([
      this.#client.status(),
      this.#client.history(),
      this.#client.health(),
      listVolumes(this.#client, base),
    ])

    const actions = actionLinks(base, {
      status,
      token,
      listLink,
      readOnlyReason: await this.#readOnlyReason(status),
      canBackUp: context.cluster() !== null || status.self.role === 'server',
      runs: [...runs.values()].filter(({ path, outcome }) => path.startsWith(`${base}/`) && outcome === null),
    })
    return renderDashboard({ status, health, history, volumes }, context.io.now(), actions)
  }

  /**
   * Asks for the action's arguments, or for confirmation once they are complete and valid.
   * @param failure why the last attempt with these values has failed
   */
  async renderForm(form: ActionForm, failure: Html | null = null): Promise<Html> {
    const { token, options, context } = this.#page
    const { action, values } = form
    const cluster = context.cluster()

    const formPage = (error: Html | null, body: Html): Html =>
      this.#actionPage(
        form,
        html`${error}<section><p>${renderWithCode(action.description)}</p>${body}</section>`,
      )

    let status: StatusDocument | null = null
    try {
      status = await this.#client.status()
      const reason = await this.#readOnlyReason(status)
      if (reason !== null)
        return formPage(
          failure,
          html`<p class="warn">This is not possible, because ${renderWithCode(reason)}.</p>`,
        )

      const errors = await checkFields(form, status, this.#client)
      if (errors.size > 0 || !isComplete(form) || values.has('edit')) {
        // A failure that a field explains is shown only beside that field.
        return formPage(errors.size > 0 ? null : failure, renderEntryForm(form, errors, status, cluster))
      }

      const { question } = await action.prepare(values, options, context)
      return formPage(failure, renderConfirmationForm(form, question, status, { token, cluster }))
    } catch (error) {
      return formPage(failure ?? errorHtml(error, cluster), renderEntryForm(form, new Map(), status, cluster))
    }
  }

  /** Starts the action, unless this form was submitted before. Returns the path of its run. */
  async submitForm(form: ActionForm): Promise<string> {
    const { base, runs, context } = this.#page
    const submittedId = form.values.get('answer') ?? ''
    const path = `${base}/answers/${FORM_ID_PATTERN.test(submittedId) ? submittedId : randomUUID()}`

    if (!runs.has(path)) {
      const finished = runAction(runs, path, form, context, (runContext) => this.#execute(form, runContext))
      await Promise.race([finished, sleep(RESULT_WAIT_TIMEOUT_MS)])
    }
    return path
  }

  async renderRun(run: ActionRun): Promise<Html> {
    const { token, context } = this.#page
    const { form, outcome } = run
    if (outcome === null) return this.#actionPage(form, renderProgress(run, token), REFRESH_SECONDS)
    if ('error' in outcome) return await this.renderForm(form, errorHtml(outcome.error, context.cluster()))

    const lines = outcome.message
      .split('\n')
      .map((line) => html`<p>${messageHtml(line, context.cluster())}</p>`)
    return this.#actionPage(form, html`<div role="status">${lines}</div>`)
  }

  async #execute(form: ActionForm, context: Context): Promise<string> {
    const { options } = this.#page
    const { action, values } = form
    const prepared = await action.prepare(values, options, context)

    const status = await this.#client.status()
    if (values.has('subject') && values.get('subject') !== formSubject(form, status)) {
      throw new CliError(
        'MUSTER_E_REFUSED',
        'Nothing was done, because the machine or rollout has changed since you opened the form.',
        'Check and confirm again.',
      )
    }

    const why = values.get('why')
    return await prepared.execute({ ...options, ...(why && { why }) }, status)
  }

  #readOnlyReason(status: StatusDocument): Promise<string | null> {
    const { context, options } = this.#page
    return readOnlyReason(status, context.keyFor(options), this.#client)
  }

  #actionPage({ action }: ActionForm, body: Html, refreshSeconds?: number): Html {
    return smallPage(action.title, html`${body}${linkButton(`${this.#page.base}/`, 'Back')}`, refreshSeconds)
  }
}
