/** Computes the key figures of a cluster, such as the number of live machines and the age of its backups. */

import { agoText } from '../../base/duration-text.ts'
import { standbyText } from '../apps/standbys.ts'
import { type ClusterHealth, groupAppsByOwner, isAppUp } from '../health.ts'
import type { StatusDocument } from '../status.ts'
import { type Line, line } from './tone.ts'

const HOUR_MS = 3_600_000

export function listFigures(
  { nodes, distribution }: StatusDocument,
  health: ClusterHealth | null,
  now: Date,
  showsNames: boolean,
): Line[] {
  const figures: Line[] = []
  const add = (label: string, text: string): void => {
    figures.push(line(label, text))
  }
  const addShare = <Item>(label: string, items: readonly Item[], counts: (item: Item) => boolean): void => {
    if (items.length > 0) add(label, `${items.filter(counts).length} of ${items.length}`)
  }
  const backupAge = (at: number | string): string => {
    const ageMs = now.getTime() - new Date(at).getTime()
    return agoText(ageMs < 2 * HOUR_MS ? ageMs : ageMs - (ageMs % HOUR_MS))
  }

  addShare(
    'machines alive',
    nodes.filter(({ role }) => role !== 'pending'),
    ({ alive }) => alive,
  )
  if (health === null) return figures
  addShare('apps up', groupAppsByOwner(health)?.userApps ?? [], isAppUp)

  // Without etcd members the datastore is external, and muster does not back it up.
  const { backup } = health
  if (backup !== null && distribution.members.length > 0) {
    add('last backup', backup.at === null ? 'none yet' : backupAge(backup.at))
  }

  const { volumes = 0, saved, protection, standbys = [] } = health.remarks ?? {}
  if (!showsNames) addShare('volumes ready to fail over', standbys, ({ risk }) => risk === null)
  else for (const status of standbys) add('standby', `${status.claim}: ${standbyText(status)}`)

  if (saved !== undefined) {
    const { count, oldest } = saved
    const ages = oldest.map(({ claim, at }) => `${claim} ${backupAge(at)}`)
    if (count > oldest.length) ages.push(`${count - oldest.length} more with newer backups`)
    if (showsNames) add('volumes saved', ages.join(', '))
    else add('oldest backup of a volume', backupAge(oldest[0]?.at ?? 0))
  }

  if (protection !== undefined) {
    const { count, onOtherServer, offSite, weakest } = protection
    const addProtected = (label: string, protectedCount: number, details: string[]): void => {
      const names = showsNames && protectedCount > 0 ? `: ${details.join(', ')}` : ''
      add(label, `${protectedCount} of ${count} volumes${names}`)
    }
    addProtected(
      'on another server',
      onOtherServer,
      weakest.map(({ claim, otherServer }) =>
        otherServer === null ? `not ${claim}` : `${claim} on ${otherServer}`,
      ),
    )
    addProtected(
      'off site with app',
      offSite,
      weakest.map(({ claim, offSiteAt: at }) => (at === null ? `not ${claim}` : `${claim} ${backupAge(at)}`)),
    )
  }

  const unsavedCount = volumes - (saved?.count ?? 0)
  if (unsavedCount > 0) add('not in the backup', `${unsavedCount} volume${unsavedCount === 1 ? '' : 's'}`)
  return figures
}
