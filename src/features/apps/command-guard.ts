/** Protects an app's history, images and volumes from the commands of any client, including older releases. */
import { readFile } from 'node:fs/promises'
import { manifestObjects } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import { type Manifest, manifestsOf, sameManifests } from '../../core/kubernetes/settings.ts'
import { type Command, yes } from '../../core/plan/commands.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { type DeletedObject, parentKey } from '../volumes/core/claims.ts'
import { keptImagesText } from './app-report.ts'
import type { HistoryRecorder } from './history/recorder.ts'
import { contentOf, wholeApp } from './manifest-content.ts'

export interface ClaimProtection {
  /** Keeps the claims that these deletions destroy until their volumes are backed up. */
  holdClaimsOf(deleted: readonly DeletedObject[]): Promise<void>
}

/** Returns the manifests that the plan has after a command, or null if the command is not about manifests. */
function manifestsAfter(command: Command, before: readonly Manifest[]): readonly Manifest[] | null {
  if (command.verb === 'manifest') {
    const { name, file } = command
    return [...before.filter((each) => each.name !== name), ...(file ? [{ name, ...file }] : [])]
  }
  const after = command.verb === 'config' && command.settings.k3s ? manifestsOf(command.settings.k3s) : before
  return sameManifests(after, before) ? null : after
}

export function guardCommands(
  context: FeatureContext,
  history: HistoryRecorder,
  volumes: ClaimProtection,
): Required<Feature>['aroundCommand'] {
  // A failure does not stop the command, which may be the one that repairs Kubernetes.
  const warn = (error: unknown): null => {
    context.log('warn', 'app.not-protected', { message: errorText(error) })
    return null
  }
  const objectsOf = async ({ sha256 }: Manifest): Promise<readonly DeletedObject[] | null> => {
    const path = await context.content.find(sha256)
    const content = path === null ? null : await contentOf(await readFile(path), manifestObjects)
    return content?.parseError === null ? content.objects : null
  }
  const holdClaims = async (before: readonly Manifest[], after: readonly Manifest[]): Promise<void> => {
    const { distribution, volumeBackupsMs } = context.settings()
    if (!volumeBackupsMs || context.status().self.role !== 'server') return
    for (const old of before) {
      const next = after.find(({ name }) => name === old.name)
      // k3s leaves the objects of a manifest that is no longer listed.
      if (next === undefined ? distribution === 'k3s' : next.sha256 === old.sha256) continue
      const staying = new Set((next && (await objectsOf(next)))?.map(parentKey))
      const deleted = ((await objectsOf(old)) ?? wholeApp(old.name)).filter(
        (each) => !staying.has(parentKey(each)),
      )
      if (deleted.length > 0) await volumes.holdClaimsOf(deleted)
    }
  }
  return async (command, _, send) => {
    if ('dryRun' in command && command.dryRun) return await send(command)
    // Releases up to 0.4.0 drop an archive as soon as the newest manifest no longer names it.
    if (command.verb === 'archives' && command.add === null && command.drop.length > 0) {
      const needed = await history.needed().catch(warn)
      if (needed === null || command.drop.some((sum) => needed.has(sum)))
        return yes(keptImagesText(command.app))
    }
    const before = manifestsOf(context.settings().k3s)
    const after = manifestsAfter(command, before)
    if (after === null) return await send(command)
    await Promise.all([history.record().catch(warn), holdClaims(before, after).catch(warn)])
    const answer = await send(command)
    if (answer.ok) await history.record().catch(warn)
    return answer
  }
}
