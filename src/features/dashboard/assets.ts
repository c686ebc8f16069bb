/** The dashboard's style sheet and browser script. */
import type { Env, Hono } from 'hono'
import { IDIOMORPH } from './idiomorph.ts'

export const REFRESH_SECONDS = 2

const CSS = `
:root {
  color-scheme: light dark;
  --ground: light-dark(#fbfbfa, #16181b); --card: light-dark(#ffffff, #1f2226); --ink: light-dark(#1c1f23, #e8e9eb);
  --faint: light-dark(#5c636b, #a3a9b1); --line: light-dark(#d9dcdf, #3a3f45);
  --good: light-dark(#176b3a, #74d39a); --warn: light-dark(#8a5300, #f0b45c); --bad: light-dark(#b3261e, #ff9d94);
}
* { box-sizing: border-box; }
body { margin: 0; background: var(--ground); color: var(--ink); font: 16px/1.5 system-ui, sans-serif; }
main { max-width: 62rem; margin: 0 auto; padding: 1rem; }
h1 { font-size: 1.6rem; margin: .5rem 0; overflow-wrap: anywhere; }
h1:not(.name)::first-letter { text-transform: uppercase; }
#head { margin: 1rem 0 1.5rem; }
.name { font-size: 1.1rem; font-weight: 600; margin: 0; }
.verdict { font-size: clamp(1.8rem, 5.5vw, 3rem); font-weight: 700; line-height: 1.15; margin: .5rem 0 1rem; text-wrap: balance; overflow-wrap: anywhere; }
.verdict span { display: inline-block; max-width: 100%; }
.verdict.warn { color: var(--warn); } .verdict.bad { color: var(--bad); }
.facts { list-style: none; display: grid; grid-template-columns: repeat(4, 1fr); gap: .6rem 1rem; font-size: .85rem; padding: 0; margin: 1rem 0; color: var(--faint); }
.facts strong { display: block; font-size: clamp(1rem, 2.4vw, 1.4rem); line-height: 1.2; color: var(--ink); font-variant-numeric: tabular-nums; }
.apps { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(17rem, 100%), 1fr)); gap: 0 1rem; align-items: start; }
.apps p { font-size: .9rem; }
.note { font-size: .85rem; color: var(--faint); font-weight: normal; }
#volumes thead th:first-child { width: 48%; } #volumes td { min-width: 8rem; } #volumes small { display: block; overflow-wrap: anywhere; }
.meter { display: flex; align-items: center; gap: .5rem; white-space: nowrap; }
.meter progress { width: 3.5rem; height: .5rem; } progress.bad { accent-color: var(--bad); }
h2 { font-size: 1.1rem; margin: 0 0 .5rem; }
p { margin: .25rem 0; }
section { background: var(--card); border: 1px solid var(--line); border-radius: .5rem; padding: 1rem; margin: 1rem 0; overflow-wrap: anywhere; }
ul, ol { margin: .25rem 0; padding-left: 1.25rem; }
.cards { list-style: none; padding: 0; }
.cards li { border-left: .3rem solid var(--line); padding: .25rem .75rem; margin: .5rem 0; }
.cards li.good { border-color: var(--good); color: inherit; } .cards .bad { border-color: var(--bad); } .cards .warn { border-color: var(--warn); }
.state { font-size: .85rem; border: 1px solid; border-radius: 1rem; padding: .1rem .6rem; vertical-align: middle; }
.good { color: var(--good); } .state.warn { color: var(--warn); } strong.bad, span.bad { color: var(--bad); } span.warn, p.warn { color: var(--warn); }
small, time, .mark { color: var(--faint); font-weight: normal; }
table { border-collapse: collapse; width: 100%; font-variant-numeric: tabular-nums; }
th, td { text-align: left; padding: .35rem .75rem .35rem 0; border-top: 1px solid var(--line); vertical-align: top; }
td { overflow-wrap: normal; } th[scope=row] { min-width: 9rem; }
#clusters td:not(:last-child) { white-space: nowrap; } #clusters td:last-child { overflow-wrap: anywhere; }
thead th { overflow-wrap: normal; border: 0; color: var(--faint); font-weight: normal; }
svg { display: block; width: 100%; max-width: 45rem; margin: 1.5rem auto 0; }
svg line { stroke: var(--good); stroke-width: 2; } svg line.relayed { stroke: var(--warn); stroke-dasharray: 6 4; }
svg .restarting { fill: var(--faint); } svg .alive { fill: var(--good); } svg .unreachable { fill: var(--card); stroke: var(--bad); stroke-width: 3; }
svg text { fill: var(--ink); text-anchor: middle; font-size: 14px; paint-order: stroke; stroke: var(--card); stroke-width: 5px; }
a { color: inherit; }
.actions { display: flex; font-weight: normal; flex-wrap: wrap; gap: .4rem; margin: .25rem 0; }
.actions a, button { font: inherit; color: inherit; background: var(--ground); border: 1px solid var(--faint); border-radius: .4rem; padding: .2rem .7rem; text-decoration: none; cursor: pointer; }
.actions a:hover, button:hover { border-color: var(--ink); }
button { padding: .5rem 1.2rem; font-weight: bold; }
form label { display: block; margin: .75rem 0; } form small { display: block; }
input:not([type=checkbox]) { display: block; font: inherit; width: 100%; max-width: 40rem; padding: .4rem; color: inherit; background: var(--ground); border: 1px solid var(--faint); border-radius: .3rem; }
code { font-size: .9em; }
pre { font: inherit; white-space: pre-wrap; margin: .5rem 0; border-left: .3rem solid var(--warn); padding-left: .75rem; }
dd { margin: 0; font-weight: bold; } #history ol { list-style: none; padding: 0; }
progress { width: 100%; accent-color: var(--good); vertical-align: middle; }
summary { cursor: pointer; } th summary { color: var(--faint); font-weight: normal; font-size: .85rem; } :focus-visible { outline: 3px solid var(--warn); outline-offset: 2px; }
input[aria-invalid]:not([type=checkbox]) { border: 2px solid var(--bad); } input[type=checkbox] { width: 1.1rem; height: 1.1rem; vertical-align: middle; }
.work, .work form { margin: .5rem 0; } #ended:empty { margin: 0; }
#offline { position: sticky; top: 0; margin: 0; padding: .75rem 1rem; background: var(--bad); color: var(--ground); }
[hidden] { display: none !important; }
@media (max-width: 40rem), (pointer: coarse) {
  .actions a, button, summary, input:not([type=checkbox]), #clusters a { min-height: 2.75rem; align-content: center; }
  #clusters a { display: block; }
}
@media (max-width: 40rem) {
  thead { position: absolute; clip-path: inset(50%); }
  table, tbody, tr, th, td { display: block; border: 0; padding: 0; }
  tr { display: flex; flex-wrap: wrap; gap: 0 1.25rem; border-top: 1px solid var(--line); padding: .6rem 0; }
  th[scope=row] { flex: 1 0 100%; }
  td:empty { display: none; } td[data-name]::before { content: attr(data-name) " "; color: var(--faint); }
  td:has(.meter), td.unknown { order: 1; } td:has(.meter) { flex: 1 0 25%; } .meter progress { width: 2.5rem; flex: 1; }
  svg text { font-size: 20px; }
  .facts { grid-template-columns: 1fr 1fr; } .actions { font-size: .85rem; } #volumes td { flex: 1 0 100%; }
}
`

/**
 * Shows times in the viewer's time zone, and refreshes a page while its tab is visible. Idiomorph changes only the nodes
 * that differ, which keeps the scroll position, the selection and the focus. It recognises moved list items by their IDs.
 */
const JAVASCRIPT = `${IDIOMORPH};
function localiseTimes(page) {
  for (const time of page.querySelectorAll('time')) {
    time.textContent = new Date(time.dateTime).toLocaleString(undefined, {
      year: 'numeric', month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', timeZoneName: 'short',
    })
  }
}
async function refresh(pauseMs) {
  let cause
  try {
    const answer = await fetch(location.href, { cache: 'no-store', signal: AbortSignal.timeout(pauseMs + 3000) })
    const next = new DOMParser().parseFromString(await answer.text(), 'text/html')
    cause = next.querySelector('[role=alert] strong')?.textContent
    // An error replaces only another error. Any other page stays, with a warning.
    if (!answer.ok && !(cause && document.getElementById('page-error'))) throw new Error(answer.statusText)
    localiseTimes(next)
    // The user decides which details are open.
    Idiomorph.morph(document.body, [...next.body.childNodes], {
      morphStyle: 'innerHTML', callbacks: { beforeAttributeUpdated: (name) => name !== 'open' },
    })
    document.body.dataset.refresh = next.body.dataset.refresh
    document.title = next.title
  } catch {
    const offline = document.getElementById('offline')
    if (cause) offline.textContent = 'The information below may be out of date: ' + cause
    offline.hidden = false
  }
}
function scheduleRefresh() {
  const pauseMs = 1000 * document.body.dataset.refresh
  if (!pauseMs) return
  setTimeout(async () => {
    if (!document.hidden) await refresh(pauseMs)
    scheduleRefresh()
  }, pauseMs)
}
localiseTimes(document)
scheduleRefresh()
`

export function addAssets<E extends Env>(routes: Hono<E>): void {
  routes.get('/page.css', (request) => request.body(CSS, 200, { 'content-type': 'text/css; charset=utf-8' }))
  routes.get('/page.js', (request) =>
    request.body(JAVASCRIPT, 200, { 'content-type': 'text/javascript; charset=utf-8' }),
  )
}
