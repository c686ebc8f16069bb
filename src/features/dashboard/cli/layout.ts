/** Provides the small pages and the error pages of `muster dashboard`. */

import type { Hono } from 'hono'
import { html } from 'hono/html'
import { HTTPException } from 'hono/http-exception'
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import { toFailure } from '../../../cli/framework/failure.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { REFRESH_SECONDS } from '../assets.ts'
import { htmlDocument } from '../document.ts'
import { type Html, renderWithCode } from '../markup.ts'

export const smallPage = (title: string, body: Html, refreshSeconds?: number): Html =>
  htmlDocument(
    {
      title,
      assets: '/',
      refreshSeconds,
      reloadsWithoutScript: true,
      offlineText: 'muster dashboard does not answer',
    },
    html`<h1>${title}</h1>
${body}`,
  )

export const linkButton = (path: string, label: string): Html =>
  html`<p class="actions"><a href="${path}">${label}</a></p>`

/**
 * The page of an error refreshes, and so turns into the requested page once the cause has gone.
 * @param exit links to a page that works without the cluster, if there is one
 */
export function addErrorPages(routes: Hono, base: string, exit: Html, cluster: string | null = null): void {
  routes.notFound((request) =>
    request.html(smallPage('There is no such page', linkButton(`${base}/`, 'Back')), 404),
  )
  routes.onError((error, request) => {
    // Errors from the CSRF and body-size middleware carry their own response.
    if (error instanceof HTTPException) return error.getResponse()

    const body = html`<div id="page-error">${errorHtml(error, cluster)}</div><p><small>This page keeps trying.</small></p>${exit}`
    return request.html(smallPage('This page cannot be shown', body, REFRESH_SECONDS), 502)
  })
}

export const messageHtml = (text: string, cluster: string | null): Html =>
  renderWithCode(withClusterOption(sanitizeText(text), cluster))

export function errorHtml(error: unknown, cluster: string | null): Html {
  const explanations = toFailure(error)?.explanations ?? [{ message: errorText(error), hint: '' }]
  return html`<div role="alert">${explanations.map(
    ({ message, hint }) =>
      html`<p><strong class="bad">${messageHtml(message, cluster)}</strong></p><p>${messageHtml(hint, cluster)}</p>`,
  )}</div>`
}
