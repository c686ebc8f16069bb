/** Renders each volume's latest backup and latest off-site copy. */

import { html } from 'hono/html'
import { standbyText } from '../../core/status/apps/standbys.ts'
import { agoText } from '../../host/api/status-text.ts'
import type { ListedVolume, VolumeListing } from '../volumes/core/listing.ts'
import { type Html, renderWithCode } from './markup.ts'

const NEVER = html`<strong class="bad">never</strong>`
const UNKNOWN = html`<span class="warn">unknown</span>`

/** Renders the table of volumes. `listing` is null if the daemon could not list them. */
export function volumeTable(listing: VolumeListing | null, now: Date): Html {
  if (listing === null) {
    return html`<p>The state of the volume backups is ${UNKNOWN}. Run <code>muster volume list</code> on a server.</p>`
  }

  const renderAge = (timeMs: number): Html => html`${agoText(now.getTime() - timeMs)}`

  const renderOffSiteCopy = ({ offSite, places: locations }: ListedVolume): Html => {
    if (offSite != null) return html`${renderAge(offSite.at)} <small>${offSite.place}</small>`
    // Show "incomplete" if an off-site copy exists but cannot be restored, because it is damaged or lacks a datastore
    // backup. `locations` lists the backup server first, so any further entry is an off-site copy.
    return locations.length > 1 ? html`<strong class="bad">incomplete</strong>` : NEVER
  }

  const rows = listing.volumes.map((volume) => {
    const { claim, machine, isScheduled, backup, problems, failover } = volume
    const standbyNote = failover === undefined ? '' : `; standby: ${standbyText(failover)}`
    const note = html`on ${machine}${standbyNote}${isScheduled ? '' : '; scheduled backups are off'}
${problems.map(({ message }) => html`<p class="warn">${renderWithCode(message)}</p>`)}`
    if (volume.isAwaitingRestore) return renderRow(claim, note, UNKNOWN, UNKNOWN)
    return renderRow(claim, note, backup === null ? NEVER : renderAge(backup.at), renderOffSiteCopy(volume))
  })
  const unmanagedRows = listing.unsaved.map(({ name, why: reason }) =>
    renderRow(name, renderWithCode(reason), html`not by muster`, UNKNOWN),
  )

  return html`<table><thead><tr><th scope="col">volume</th><th scope="col">last backup</th><th scope="col">last off-site copy</th></tr></thead>
<tbody>${rows}${unmanagedRows}</tbody></table>`
}

const renderRow = (name: string, note: Html, backup: Html, offSite: Html): Html =>
  html`<tr><th scope="row">${name} <div class="note">${note}</div></th><td data-name="backup">${backup}</td><td data-name="off site">${offSite}</td></tr>`
