/** Surveys, changes and observes one site. Each step reads the site again, so any run can continue the work of another. */

import { setTimeout as sleep } from 'node:timers/promises'
import { askDaemon } from '../../../cli/framework/ask-daemon.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { isOutdated } from '../../../cli/framework/outdated.ts'
import { untilDone, type WaitOptions } from '../../../cli/rollout/wait.ts'
import { isDaemonAway } from '../../../cli/status/daemon-away.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { statefulSetInOldReason } from '../../../core/old-formats/sentences.ts'
import { hasKubernetes, type StatusDocument } from '../../../core/status/status.ts'
import { RelayError } from '../../../host/api/remote/relay-client.ts'
import { APP_ROUTES, type Readiness, WORKLOAD_ROUTES } from '../../apps/api.ts'
import { isBusy, openRollout } from '../core/guards.ts'
import { type Observation, observationOf } from '../core/soak.ts'
import {
  appsToCompare,
  type Comparison,
  compareApp,
  compareImage,
  compareSettings,
  type Site,
} from './differences.ts'

const SURVEY_ATTEMPTS = 4
const RETRY_MS = 3_000

async function checkedStatus({ name, network, context }: Site): Promise<StatusDocument> {
  const status = await context.connect({}).status()
  if (status.cluster.network === network) return status
  throw new CliError(
    'MUSTER_E_REFUSED',
    `the context ${name} leads to the network ${status.cluster.network}, but the folder expects ${network}`,
    `correct the context, or set sites.${name}.network in fleet.yaml`,
  )
}

/** Returns the site's differences, or why it is offline. A site that has answered once does not count as offline. */
export async function survey(
  site: Site,
): Promise<{ readonly lines: string[] } | { readonly offline: string }> {
  let status: StatusDocument | null = null
  for (let attempt = 1; ; attempt += 1) {
    try {
      status = await checkedStatus(site)
      return { lines: await differencesOf(site, status) }
    } catch (error) {
      if (!isDaemonAway(error)) throw error
      const isLimited = error.cause instanceof RelayError && error.cause.answer?.kind === 'limit'
      if (status === null && !isLimited) return { offline: error.message }
      if (status !== null && openRollout(status).state !== 'done')
        return { lines: [openRollout(status).text] }
      if (attempt === SURVEY_ATTEMPTS) throw error
      await sleep(RETRY_MS * attempt)
    }
  }
}

async function differencesOf(site: Site, status: StatusDocument): Promise<string[]> {
  const { state, text } = openRollout(status)
  // A member without a leader may report old values, so the comparison must wait.
  if (status.cluster.leader === null) return [text]
  const linesOf = async (compare: Comparison): Promise<readonly string[]> => {
    const difference = await compare(site, status)
    await difference?.check?.().catch(async (error: unknown) => {
      if (!isBusy(status) && !isBusy(await checkedStatus(site))) throw error
    })
    return difference?.lines ?? []
  }
  const lines = [...(await linesOf(compareSettings)), ...(await linesOf(compareImage))]
  // A Kubernetes that is down must not block the settings or the image that repair it.
  for (const app of await appsToCompare(site, status))
    lines.push(
      ...(status.distribution.healthy || !hasKubernetes(status)
        ? await linesOf(compareApp(app))
        : [`app ${app.name} is compared once Kubernetes is healthy`]),
    )
  return lines.length > 0 || state === 'done' ? lines : [text]
}

export interface Pace extends Required<Pick<WaitOptions, 'timeout' | 'pollMs' | 'signal'>> {
  /** Limits how many sites get a change at once. */
  limit<T>(work: () => Promise<T>): Promise<T>
}

/** Applies the settings, the image and the apps in this order, and waits for each rollout. */
export async function converge(site: Site, pace: Pace, onSend: () => void): Promise<void> {
  const apply = async (compare: Comparison): Promise<void> => {
    const difference = await whenPossible(site, pace, async (status) => {
      const found = await compare(site, status)
      pace.signal.throwIfAborted()
      if (found?.send) onSend()
      await found?.send?.()
      return found
    })
    await difference?.wait?.(pace)
  }
  await apply(compareSettings)
  await apply(compareImage)
  await untilDone(openRollout, pace, site.context)
  for (const app of await whenPossible(site, pace, (status) => appsToCompare(site, status)))
    await apply(compareApp(app))
}

/** Repeats a step while the site is unreachable or busy, or if another command has changed the site meanwhile. */
async function whenPossible<T>(
  site: Site,
  { timeout, pollMs, signal, limit }: Pace,
  step: (status: StatusDocument) => Promise<T>,
): Promise<T> {
  for (let deadline: number | undefined; ; await sleep(pollMs, undefined, { signal })) {
    let wasBusy = false
    try {
      return await limit(async () => {
        signal.throwIfAborted()
        const status = await checkedStatus(site)
        wasBusy = isBusy(status)
        if (status.cluster.leader !== null) return await step(status)
        throw new CliError('MUSTER_E_NOT_REACHED', 'the cluster has no leader', 'see `muster status`')
      })
    } catch (error) {
      deadline ??= performance.now() + timeout
      if (signal.aborted || performance.now() > deadline) throw error
      if (
        !(
          wasBusy ||
          isDaemonAway(error) ||
          isOutdated(error) ||
          (await checkedStatus(site).then(isBusy, isDaemonAway))
        )
      )
        throw error
      site.context.printNote(
        `waiting: ${isDaemonAway(error) ? 'the cluster does not answer' : errorText(error)}`,
      )
    }
  }
}

/** Returns the state of the site's apps, and unblocks the StatefulSets of the folder's apps. */
export async function observe(site: Site): Promise<Observation> {
  const client = site.context.connect({})
  try {
    const status = await checkedStatus(site)
    const { state, text: why } = openRollout(status)
    if (state !== 'done') return { kind: state === 'stopped' ? 'broken' : 'unknown', why }
    const apps = hasKubernetes(status) ? await client.routes(APP_ROUTES).apps({}) : []
    const readiness =
      apps.length === 0 ? [] : (await client.routes(WORKLOAD_ROUTES).readiness({ app: '*' })).apps
    for (const { name, sha256, blockers } of readiness)
      if (
        site.apps.some((app) => app.name === name) &&
        apps.some((app) => app.sha256 === sha256 && app.state === 'applied')
      )
        for (const blocker of blockers) await replaceStuckPods(site, blocker)
    return observationOf(apps, readiness, site.unchecked)
  } catch (error) {
    if (isDaemonAway(error)) return { kind: 'unknown', why: 'the cluster does not answer' }
    throw error
  }
}

/**
 * A StatefulSet never replaces an unready pod of an abandoned version, which would defeat a revert. Pods of the last
 * complete version stay, because during a release they would return with the new version, which may be broken.
 */
async function replaceStuckPods(
  { context }: Site,
  { object, reason }: Readiness['blockers'][number],
): Promise<void> {
  if (object !== undefined && object.kind !== 'StatefulSet') return
  const set = object ?? statefulSetInOldReason(reason)
  if (set === null) return
  const { namespace, name } = set
  const routes = context.connect({}).routes(WORKLOAD_ROUTES)
  const reply = await askDaemon(() =>
    routes.finishRollback({ kind: 'StatefulSet', namespace, name, images: [], keepCurrent: true }),
  )
  // 0.4.0 lacks the route. After any failure the app stays unready, which the soak reports.
  if (reply.kind === 'too-old' || reply.kind === 'cannot-tell') return
  for (const pod of reply.value.pods)
    context.printNote(`replacing the outdated pod ${pod}, which is not ready`)
}
