/** Renders the list of clusters, which is the dashboard's start page when several clusters are configured. */
import { html } from 'hono/html'
import { noAnswerText, type SiteSummary } from '../../../cli/sites/sites.ts'
import { ageText } from '../../../host/api/status-text.ts'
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
  const {
    name,
    answers: isReachable,
    state,
    alive,
    machines,
    rollout,
    problem,
    problems: problemCount,
    seenAt,
    fault: errorMessage,
  } = site
  const tone = site.verdict?.tone ?? 'bad'
  const lastSeen = seenAt === null ? 'never' : `${ageText(seenAt, now)} ago`
  // `offlineMs` is set if the rendezvous reported the outage. Its message then has a more recent time than `seenAt`.
  const unreachableText =
    site.offlineMs !== undefined ? errorMessage : `${errorMessage ?? ''}; last seen ${lastSeen}`
  const worstProblem =
    problem === null
      ? ''
      : html`<span class="${problem.severity === 'error' ? 'bad' : 'warn'}">${renderWithCode(problem.message)}</span>${problemCount > 1 ? ` (and ${problemCount - 1} more)` : ''}`

  return html`<tr id="cluster-${name}"><th scope="row"><a href="${base}/${CLUSTER_PATH}/${encodeURIComponent(name)}/">${name}</a></th>
<td data-name="state"><span class="${tone}">${isReachable ? state : noAnswerText(site)}</span></td>
<td data-name="alive">${isReachable ? `${alive} of ${machines}` : ''}</td>
<td data-name="rollout">${rollout ?? ''}</td>
<td data-name="problem">${isReachable ? worstProblem : renderWithCode(unreachableText ?? '')}</td></tr>`
}
