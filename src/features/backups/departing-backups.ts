/** Makes sure that a leaving server has no datastore backup that exists nowhere else (rule 33 of docs/protocol.md). */
import { joinNames } from '../../core/base/join-names.ts'
import type { DepartingData, Departure } from '../../core/membership/departure-data.ts'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import type { DataOwner } from '../../host/departure/data-saver.ts'
import type { Backups } from './backups.ts'
import { outdatedBackups } from './core/schedule.ts'
import { type ListedBackup, scheduleView } from './list-backups.ts'

export function departingBackups(
  { members, status, config, clock }: Pick<FeatureContext, 'members' | 'status' | 'config' | 'clock'>,
  backups: Pick<Backups, 'list' | 'copyToServers'>,
): DataOwner {
  /** Lists the backups that the machine has and no other server has. Returns the reason if that is unknown. */
  async function findUncopied({ node, name, isReachable }: Departure): Promise<ListedBackup[] | string> {
    const servers = members().filter(({ role }) => role === 'server')
    const otherNames = servers.filter(({ id }) => id !== node).map((server) => server.name)
    // To reset the only server is to give up its datastore.
    if (otherNames.length === 0 || otherNames.length === servers.length) return []
    if (!isReachable) return 'it cannot be asked, and may have a backup that it had not copied yet'

    const listing = await backups.list()
    const failure = listing.silent.find((location) => location.name === name)
    if (failure !== undefined) return failure.why

    const clusterId = status().cluster.id
    const ownBackups = listing.backups.filter(({ about }) => about.cluster === clusterId)
    const expiredIds = outdatedBackups(ownBackups.map(scheduleView), config.backups.keep, clock.now())
    return ownBackups.filter(
      ({ id, places }) =>
        !expiredIds.includes(id) &&
        places.some((place) => place.name === name) &&
        !places.some((place) => otherNames.includes(place.name)),
    )
  }

  async function describe(departure: Departure, hasTried: boolean): Promise<DepartingData[]> {
    const { name } = departure
    const uncopied = await findUncopied(departure)
    if (typeof uncopied === 'string') {
      const message = `muster cannot list the datastore backups on ${name}: ${uncopied}`
      return [{ state: 'unknown', message, hint: 'see `muster snapshot list`, and try again' }]
    }

    // If no server could take a backup, an off-site copy is enough.
    const remaining = uncopied.filter(({ places }) => !hasTried || places.length === 1)
    if (remaining.length === 0) return []

    const names = `datastore backup${remaining.length > 1 ? 's' : ''} ${joinNames(remaining.map(({ about }) => about.name))}`
    if (!hasTried)
      return [
        { state: 'pending', message: `muster first copies the ${names} to the other servers`, hint: '' },
      ]
    return [
      {
        state: 'at-risk',
        message: `only ${name} has the ${names}`,
        hint: '`muster status` on the other servers shows why they have no copy',
      },
    ]
  }

  return {
    departingData: (departure) => describe(departure, false),
    async saveDepartingData(departure, _signal, onProgress) {
      const uncopied = await findUncopied(departure)
      if (uncopied.length === 0) return []

      for (const { about } of typeof uncopied === 'string' ? [] : uncopied) {
        onProgress(`copying the datastore backup ${about.name} to the other servers`)
        await backups.copyToServers(about.name)
      }
      return await describe(departure, true)
    },
  }
}
