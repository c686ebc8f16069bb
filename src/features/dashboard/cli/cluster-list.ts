/** Renders the list of clusters, which is the dashboard's start page when several clusters are configured. */
import { html } from 'hono/html'
import { describeSite, type SiteSummary } from '../../../cli/sites/sites.ts'
import { type Html, renderWithCode } from '../markup.ts'
import { smallPage } from './layout.ts'

export const CLUSTER_PATH = 'in'

export const clustersPage = (sites: readonly SiteSummary[], base: string, now: Date): Html =>
  smallPage(
    'Clusters',
    html`<section><table id="clusters"><thead><tr><th>cluster</th><th>state</th><th>alive</th><th>rollout</th><th>worst problem</th></tr></thead>
<tbody>${sites.map((site) => renderClusterRow(site, base, now))}</tbody></table></section>`,
    15, // seconds between refreshes
  )

function renderClusterRow(site: SiteSummary, base: string, now: Date): Html {
  const { name, answers: isReachable } = site
  const { tone, state, lastSeen, worstProblem, moreProblems } = describeSite(site, now)
  // `offlineMs` is set if the rendezvous reported the outage. Its message then has a more recent time than `seenAt`.
  const note = isReachable || site.offlineMs !== undefined ? moreProblems : `; last seen ${lastSeen}`

  return html`<tr id="cluster-${name}"><th scope="row"><a href="${base}/${CLUSTER_PATH}/${encodeURIComponent(name)}/">${name}</a></th>
<td data-name="state"><span class="${tone}">${state}</span></td>
<td data-name="alive">${isReachable ? `${site.alive} of ${site.machines}` : ''}</td>
<td data-name="rollout">${site.rollout}</td>
<td data-name="problem">${worstProblem && html`<span class="${tone}">${renderWithCode(worstProblem)}</span>${note}`}</td></tr>`
}
