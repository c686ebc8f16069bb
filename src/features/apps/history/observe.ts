/** Reads the apps of the current plan, and finds the uploaded images that each of them names. */

import { readFile } from 'node:fs/promises'
import { chartManifest, chartOfManifest } from '../../../config/manifest/chart-manifest.ts'
import { manifestAction } from '../../../core/command-routing.ts'
import { manifestsOf } from '../../../core/kubernetes/settings.ts'
import { appInOldReason, changesAppsInOldReason } from '../../../core/old-formats/legacy-text.ts'
import type { Plan } from '../../../core/plan/plan.ts'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import type { ApiRequester } from '../../../host/distribution/kubernetes/objects.ts'
import type { Content } from '../../../host/downloads/content.ts'
import { chartProgress } from '../charts/helm-job.ts'
import { joinRenderedYaml, readHelmChart, readRevisions } from '../charts/release.ts'
import type { CurrentApp, ObservedPlanApps } from '../core/history.ts'
import { EMPTY_MANIFEST_SHA256, findImageNames } from '../manifest-content.ts'
import { readHistory } from './store.ts'

type ManifestSummary = Pick<CurrentApp, 'content' | 'images'>

/** Returns a function that observes a plan. It caches each manifest's summary, because manifests can be large. */
export function createPlanObserver(
  find: Content['find'],
): (api: ApiRequester, plan: Plan) => Promise<ObservedPlanApps> {
  let cachedSummaries = new Map<string, ManifestSummary>()
  return async (api, { era: generation, settings, history, archives = [] }) => {
    // The history also lists the archives that an app needs but the plan has lost.
    const recordedArchives = (await readHistory(api)).apps.flatMap(
      ({ versions }) => versions.at(-1)?.archives ?? [],
    )
    const uploadedImages = new Set([...archives, ...recordedArchives].flatMap(({ images }) => images))

    const summaries = new Map<string, ManifestSummary>()
    const apps: CurrentApp[] = []
    const unreadApps: string[] = []
    for (const { name, sha256 } of manifestsOf(settings.k3s)) {
      if (sha256 === EMPTY_MANIFEST_SHA256) continue
      const path = await find(sha256)
      if (path === null) {
        unreadApps.push(name)
        continue
      }

      const key = [name, sha256, ...uploadedImages].join()
      const summary =
        cachedSummaries.get(key) ??
        (await summarizeManifest(api, name, await readFile(path, 'utf8'), uploadedImages))
      if (summary.images !== null) summaries.set(key, summary)
      apps.push({ name, sha256, ...summary, ...lastChange(history, name) })
    }

    cachedSummaries = summaries
    return { era: generation, index: history.at(-1)?.index ?? 0, apps, unreadApps, archives }
  }
}

function lastChange(
  history: Plan['history'],
  name: string,
): Pick<CurrentApp, 'index' | 'at' | 'who' | 'why'> {
  const entry = history.findLast((line) => hasApplied(line, name))
  const isAppCommand = entry?.cause === 'manifest'
  const reason = entry?.by?.why ?? ''
  // The cluster history puts a description of the command before the user's reason.
  const usersReason = isAppCommand ? reason.slice(`${manifestAction(name, true)}; `.length) : reason
  return {
    index: isAppCommand ? entry.index : 0,
    at: entry?.at ?? null,
    who: entry?.by?.who ?? null,
    why: usersReason || null,
  }
}

/** Whether an entry of the plan's history may have applied this app. */
function hasApplied(
  { cause: changeKind, app, changesApps, by }: Plan['history'][number],
  name: string,
): boolean {
  if (changeKind === 'manifest') return (app ?? appInOldReason(by?.why)) === name
  if (changeKind === 'configured') return changesApps ?? changesAppsInOldReason(by?.why)
  return changeKind === 'restore'
}

async function summarizeManifest(
  api: ApiRequester,
  name: string,
  text: string,
  uploadedImages: ReadonlySet<string>,
): Promise<ManifestSummary> {
  const chart = chartOfManifest(name, text)
  const content = sha256Hex(
    chart ? chartManifest(name, chart.namespace, { ...chart, timeout: undefined }) : text,
  )
  if (uploadedImages.size === 0) return { content, images: uploadedImages }
  const objects = chart ? await readDeployedYaml(api, name, text) : text
  return { content, images: objects === null ? null : findImageNames(objects).intersection(uploadedImages) }
}

/** Returns the YAML that Helm has deployed for this manifest of a chart app, or null if Helm has not deployed it. */
async function readDeployedYaml(api: ApiRequester, name: string, manifest: string): Promise<string | null> {
  const chart = await readHelmChart(api, name)
  if (!chart?.digest || !manifest.includes(`"${chart.digest}"`)) return null

  const [newest] = await readRevisions(api, chart)
  const { kind } = await chartProgress(chart, { api, isLeader: false, stalledMs: () => 0 })
  const isStable = newest !== undefined && newest.number === (await readRevisions(api, chart))[0]?.number
  return kind === 'deployed' && isStable ? joinRenderedYaml(newest.content()) : null
}
