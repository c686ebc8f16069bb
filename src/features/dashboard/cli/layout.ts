/** Provides the HTML layout, static assets and error pages of `muster dashboard`. */

import type { Hono } from 'hono'
import { html } from 'hono/html'
import { HTTPException } from 'hono/http-exception'
import { withClusterOption } from '../../../cli/framework/cluster-hints.ts'
import { toFailure } from '../../../cli/framework/failure.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { errorText } from '../../../core/base/error-text.ts'
import type { Asset } from '../assets.ts'
import type { Html } from '../markup.ts'

/**
 * @param base the target of the "Back" link and the path of the style sheet, or null to omit both
 * @param isRunning true for the page of an unfinished action, which reloads every two seconds
 */
export const smallPage = (title: string, base: string | null, body: Html, isRunning = false): Html =>
  htmlDocument(
    title,
    base,
    html`${body}
${base === null ? '' : html`<p><a href="${base}/">Back</a></p>`}`,
    isRunning ? 2 : null,
  )

export const htmlDocument = (
  title: string,
  base: string | null,
  body: Html,
  refreshSeconds: number | null,
): Html => html`<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
${refreshSeconds === null ? '' : html`<meta http-equiv="refresh" content="${refreshSeconds}">`}
<title>${title}</title>
<link rel="icon" href="data:,">
${base === null ? '' : html`<link rel="stylesheet" href="${base}/page.css">`}
</head>
<body>
<main>
<h1>${title}</h1>
${body}
</main>
</body>
</html>`

export function addAssets(routes: Hono, base: string, ...assets: readonly Asset[]): void {
  for (const { name, type, text } of assets) {
    routes.get(`${base}/${name}`, (request) => request.body(text, 200, { 'content-type': type }))
  }
}

export function addErrorPages(routes: Hono, base: string, cluster: string | null = null): void {
  routes.notFound((request) => request.html(smallPage('There is no such page', base, html``), 404))
  routes.onError((error, request) => {
    // Errors from the CSRF and body-size middleware carry their own response.
    if (error instanceof HTTPException) return error.getResponse()
    return request.html(smallPage('This page cannot be shown', base, errorHtml(error, cluster)), 502)
  })
}

export function errorHtml(error: unknown, cluster: string | null = null): Html {
  const knownExplanations = toFailure(error)?.explanations
  const explanations = knownExplanations ?? [{ message: errorText(error), hint: '' }]
  return html`<div role="alert">${explanations.map(
    ({ message, hint }) =>
      html`<p><strong class="bad">${sanitizeText(message)}</strong></p><p>${withClusterOption(sanitizeText(hint), cluster)}</p>`,
  )}</div>`
}
