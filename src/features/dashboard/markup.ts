/** Converts untrusted text to HTML. The `html` tag escapes all interpolated values. */
import { html } from 'hono/html'

export type Html = ReturnType<typeof html>

/** Renders the backtick-quoted parts of a message as `<code>` elements. */
export const renderWithCode = (text: string): Html =>
  html`${text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 0 ? part : html`<code>${part}</code>`))}`

/** Matches an HTTP(S) URL without credentials, a wildcard host, or a path that is a regular expression. */
const PLAIN_URL = /^https?:\/\/([a-z\d.-]+|\[[a-f\d:]+\])(:\d+)?\/[\w./~%-]*$/

/** Renders an app's endpoint as a link if it is a plain URL, and as text otherwise. */
export const endpointLink = (endpoint: string): Html =>
  PLAIN_URL.test(endpoint)
    ? html`<a href="${endpoint}" target="_blank" rel="noreferrer">${endpoint}</a>`
    : html`<code>${endpoint}</code>`
