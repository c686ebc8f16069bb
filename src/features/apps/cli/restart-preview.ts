/** Names the workloads that a change restarts, because their pods read a ConfigMap or Secret that it changes. */
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import type { DaemonClient } from '../../../host/api/client.ts'
import { WORKLOAD_ROUTES } from '../api.ts'
import type { AppReport } from '../app-report.ts'
import { changedConfigs, changesReadBy, type Reader, targetId } from '../core/restarts.ts'
import { commonObjects } from '../object-identity.ts'
import { isConfigObject, versionContent } from '../restarts/content.ts'
import type { AppChange } from './compute-change.ts'
import { fetchCurrentManifest } from './history.ts'
import { parseDefinitions } from './manifest-source.ts'
import { cacheByManifest } from './parse-cache.ts'

const UNKNOWN_LINE =
  'Workloads restart if they read a ConfigMap or Secret that changes. muster cannot list them in advance here.'

/** The comparison hashes every key, which is too slow to repeat for each site of a fleet. */
const cachedConfigChanges = cacheByManifest(
  (newText: string, oldTexts: readonly (string | null)[], namespace: string) => {
    const configsOf = (text: string | null) => versionContent(parseDefinitions(text ?? ''), namespace).configs
    return changedConfigs(oldTexts.flatMap(configsOf), configsOf(newText))
  },
)

export async function restartLines(
  { installedApp, target, isSameManifest }: AppChange,
  apps: readonly AppReport[],
  client: DaemonClient,
): Promise<string[]> {
  const { chart } = target
  const configObjects = target.objects.filter(isConfigObject)
  if (isSameManifest || (chart === undefined && configObjects.length === 0)) return []

  // An object that moves from another app is compared with that app's definition.
  const formerOwners = apps.filter(
    ({ name, objects }) =>
      name !== installedApp?.name && commonObjects(objects ?? [], configObjects).length > 0,
  )
  const oldTexts = chart
    ? [chart.release.rendered ?? '']
    : await Promise.all(
        [...formerOwners, installedApp ?? []].flat().map((app) => fetchCurrentManifest(app, client)),
      )
  const newText = chart ? chart.rendered : target.text
  const unknownLines = installedApp === undefined ? [] : [UNKNOWN_LINE]
  if (newText === null || oldTexts.includes(null)) return unknownLines

  const changes = cachedConfigChanges(newText, oldTexts, chart?.release.namespace ?? 'default')
  if (changes.length === 0) return []

  const reply = await queryDaemon(() => client.routes(WORKLOAD_ROUTES).configReaders())
  if (reply.kind === 'cannot-tell') return unknownLines
  return reply.value.readers.flatMap((reader) => {
    const ids = changesReadBy(reader, changes).map(({ id }) => id)
    return ids.length === 0
      ? []
      : `${targetId(reader)} reads the changed ${ids.join(', ')}: ${consequence(reader)}`
  })
}

function consequence({ kind, isManual }: Reader): string {
  if (kind === 'Pod') return 'it has no controller, so delete it afterwards, and create it again'
  return isManual ? 'its update strategy leaves pods unchanged until you delete them' : 'its pods restart'
}
