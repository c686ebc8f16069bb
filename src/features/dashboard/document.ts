/** Renders the HTML document around each page of both dashboards. */
import { html } from 'hono/html'
import type { Html } from './markup.ts'

export interface DocumentOptions {
  readonly title: string
  /** The folder of the style sheet and the script, relative to the page or absolute. */
  readonly assets: './' | '/'
  /** The interval at which the script updates the page in place. */
  readonly refreshSeconds?: number | undefined
  /** Whether a browser without JavaScript reloads the page at that interval, which loses the keyboard focus. */
  readonly reloadsWithoutScript?: boolean
  /** Says why a refresh may have got no answer. */
  readonly offlineText: string
}

export const htmlDocument = (
  { title, assets, refreshSeconds, reloadsWithoutScript, offlineText }: DocumentOptions,
  body: Html,
): Html => html`<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
${refreshSeconds && reloadsWithoutScript ? html`<noscript><meta http-equiv="refresh" content="${refreshSeconds}"></noscript>` : ''}
<title>${title}</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="${assets}page.css">
<script src="${assets}page.js" defer></script>
</head>
<body data-refresh="${refreshSeconds}">
<p id="offline" role="status" hidden>${offlineText}. The information below may be out of date.</p>
<main>
${body}
</main>
</body>
</html>`
