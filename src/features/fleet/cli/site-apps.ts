/** Reads the readiness and the drift of a site's apps. */
import { queryDaemon } from '../../../cli/framework/query-daemon.ts'
import { hasKubernetes, type StatusDocument } from '../../../core/status/status.ts'
import { APP_ROUTES, type Readiness, WORKLOAD_ROUTES } from '../../apps/api.ts'
import { ALL_APPS, formatAppObject } from '../../apps/app-report.ts'
import { RELEASE_ROUTES } from '../../apps/release-api.ts'
import { appHealth, type Health } from '../core/health.ts'
import type { Site } from './differences.ts'
import { isSiteUnreachable } from './problems.ts'

/** Unless this is a dry run, it also unblocks the StatefulSets of the folder's apps. */
export async function readAppHealth(
  site: Site,
  status: StatusDocument,
): Promise<Pick<Health, 'apps' | 'faults'>> {
  const client = site.context.connect({})
  const apps = hasKubernetes(status) ? await client.routes(APP_ROUTES).apps({}) : []
  if (apps.length === 0) return { apps: [], faults: [] }

  const reply = await queryDaemon(() => client.routes(WORKLOAD_ROUTES).readiness({ app: ALL_APPS }))
  if (reply.kind === 'cannot-tell' && isSiteUnreachable(reply.error)) throw reply.error
  const readiness = reply.kind === 'answered' ? reply.value.apps : []

  for (const { name, sha256, blockers } of site.options.dryRun ? [] : readiness) {
    const isApplied = apps.some((app) => app.sha256 === sha256 && app.state === 'applied')
    if (!isApplied || !site.apps.some((app) => app.name === name)) continue
    for (const blocker of blockers) await replaceStuckPods(site, blocker)
  }
  return appHealth(apps, readiness, site.unchecked)
}

/**
 * A StatefulSet never replaces an unready pod of an abandoned version, which would defeat a revert. Pods of the last
 * complete version stay, because during a release they would return with the new version, which may be broken.
 */
async function replaceStuckPods({ context }: Site, { object }: Readiness['blockers'][number]): Promise<void> {
  if (object?.kind !== 'StatefulSet') return

  const { namespace, name } = object
  const routes = context.connect({}).routes(WORKLOAD_ROUTES)
  const reply = await queryDaemon(() =>
    routes.finishRollback({ kind: 'StatefulSet', namespace, name, images: [], keepCurrent: true }),
  )
  // After any failure the app stays unready, which the soak reports.
  if (reply.kind === 'cannot-tell') return
  for (const pod of reply.value.pods) {
    context.printNote(`replacing the outdated pod ${pod}, which is not ready`)
  }
}

/** Describes the fields of the folder's apps that were changed with kubectl. `unknown` says what was not checked. */
export async function readDrift({ apps, context }: Site): Promise<{ drift: string[]; unknown: string[] }> {
  if (apps.length === 0) return { drift: [], unknown: [] }
  const reply = await queryDaemon(() => context.connect({}).routes(RELEASE_ROUTES).drift())
  const uncheckedNote = 'changes made with kubectl were not checked'
  if (reply.kind === 'cannot-tell') {
    return { drift: [], unknown: [`${uncheckedNote}: ${reply.error.message}`] }
  }

  const isListed = (name: string): boolean => apps.some((app) => app.name === name)
  return {
    drift: reply.value.drift
      .filter(({ app }) => isListed(app))
      .map(
        ({ app, object, fields }) =>
          `${formatAppObject(object)} was changed with kubectl, until the next update of the app ${app}: ${fields.join(', ')}`,
      ),
    unknown: reply.value.unread.filter(isListed).map((app) => `${uncheckedNote} for the app ${app}`),
  }
}
