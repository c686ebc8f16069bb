/**
 * Restricts `muster dashboard` to the browser that opened the printed URL.
 *
 * - The URL contains a single-use secret, which is exchanged for a session cookie (SameSite=Strict).
 * - Browsers send cookies to every port of a host. A random cookie path hides the cookie from other local servers.
 * - Any web site can point a name at 127.0.0.1 (DNS rebinding), so only loopback names are answered.
 * - Actions need a POST from this origin, with a CSRF token that only these forms have.
 */
import { createHash, randomBytes, timingSafeEqual } from 'node:crypto'
import { Hono, type MiddlewareHandler } from 'hono'
import { bodyLimit } from 'hono/body-limit'
import { getCookie, setCookie } from 'hono/cookie'
import { csrf } from 'hono/csrf'
import { html } from 'hono/html'
import { addAssets } from '../assets.ts'
import { contentSecurityPolicy } from '../content-security-policy.ts'
import { renderWithCode } from '../markup.ts'
import { addErrorPages, smallPage } from './layout.ts'

export interface BrowserGuard {
  readonly routes: Hono
  /** The random path prefix of all authenticated routes. */
  readonly path: string
  /** The CSRF token that every form includes. */
  readonly token: string
  signInUrl(port: number): string
}

const SESSION_COOKIE = 'muster'
const LOOPBACK_HOSTS = ['127.0.0.1', 'localhost', '[::1]']
const BODY_BYTES_MAX = 64 * 1024

const randomSecret = (): string => randomBytes(24).toString('base64url')

const isSameSecret = (a: string, b: string): boolean =>
  timingSafeEqual(createHash('sha256').update(a).digest(), createHash('sha256').update(b).digest())

export function guardForOneBrowser(onOpened: () => void): BrowserGuard {
  let secret = randomSecret()
  const session = randomSecret()
  const token = randomSecret()
  const path = `/${randomSecret()}`
  const routes = new Hono()
  const refusalPage = (title: string, hint: string) =>
    smallPage(title, html`<div role="alert"><p><strong>${renderWithCode(hint)}</strong></p></div>`)

  addErrorPages(routes, path, html``)
  routes.use(addSecurityHeaders)
  // The refusals below need the style sheet too. The assets are the same for everybody.
  addAssets(routes)

  routes.use(async (context, next) => {
    if (LOOPBACK_HOSTS.includes(new URL(context.req.url).hostname)) return await next()
    return context.html(refusalPage('Wrong host name', 'The dashboard is only available at 127.0.0.1.'), 421)
  })

  routes.get('/open/:secret', (context) => {
    if (!isSameSecret(context.req.param('secret'), secret)) {
      return context.html(refusalPage('This URL was already used', 'The terminal shows a new URL.'), 403)
    }

    secret = randomSecret()
    setCookie(context, SESSION_COOKIE, session, { path, httpOnly: true, sameSite: 'Strict' })
    onOpened()
    // Use a meta refresh, because a redirect can count as cross-site and would then omit the SameSite=Strict cookie.
    return context.html(
      html`<!doctype html><meta http-equiv="refresh" content="0;url=${path}/"><a href="${path}/">Continue</a>`,
    )
  })

  routes.use(async (context, next) => {
    if (isSameSecret(getCookie(context, SESSION_COOKIE) ?? '', session)) return await next()
    return context.html(
      refusalPage('Not signed in', 'Open the URL that `muster dashboard` shows in its terminal.'),
      403,
    )
  })

  routes.use(csrf())
  routes.post('*', bodyLimit({ maxSize: BODY_BYTES_MAX }), async (context, next) => {
    // Clone the request, because the route handler also reads the body.
    const submittedToken = new URLSearchParams(await context.req.raw.clone().text()).get('token')
    if (isSameSecret(submittedToken ?? '', token)) return await next()
    return context.html(
      refusalPage('Nothing was done', 'The form’s CSRF token is invalid. Reload the form.'),
      403,
    )
  })

  return { routes, path, token, signInUrl: (port) => `http://127.0.0.1:${port}/open/${secret}` }
}

const addSecurityHeaders: MiddlewareHandler = async (context, next) => {
  await next()
  for (const [name, value] of Object.entries(SECURITY_HEADERS)) context.res.headers.set(name, value)
}

const SECURITY_HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': contentSecurityPolicy('self'),
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'same-origin',
  'x-content-type-options': 'nosniff',
}
