/** Protects an app's history, images and volumes from the commands of any client. */
import { readFile } from 'node:fs/promises'
import { manifestObjects } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import { isKubernetes } from '../../core/base/settings.ts'
import { type Manifest, manifestsOf, sameManifests } from '../../core/kubernetes/settings.ts'
import { acceptedAnswer, type Command, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { type DeletedObject, mayOwnClaims } from '../volumes/core/claims.ts'
import type { AppObject } from './app-report.ts'
import type { Apps } from './apps.ts'
import type { HistoryRecorder } from './history/recorder.ts'
import { type DesiredObject, parseManifestContent, wholeAppPlaceholder } from './manifest-content.ts'
import { explainNeededObjects, neededObjects } from './needed-objects.ts'
import { objectKey, withoutObjects } from './object-identity.ts'

export interface ClaimProtection {
  /** Keeps the claims that these deletions destroy until their volumes are backed up. Throws if it cannot. */
  holdClaimsOf(deleted: readonly DeletedObject[]): Promise<void>
}

interface GuardDependencies {
  readonly context: Pick<FeatureContext, 'content' | 'log' | 'settings'>
  readonly apps: Pick<Apps, 'list' | 'hasLeftovers'>
  readonly history: Pick<HistoryRecorder, 'record' | 'recordOutcomes' | 'neededArchiveChecksums'>
  readonly volumes: ClaimProtection
}

/** What a command does to one app. */
interface ManifestChange {
  readonly name: string
  /** The app's objects before the command. Null for a new app. */
  readonly before: readonly AppObject[] | null
  /** The objects of the new manifest. Empty if they are unknown, so that all earlier objects count as deleted. */
  readonly after: readonly DesiredObject[]
}

export function guardAppCommands(dependencies: GuardDependencies): Required<Feature>['aroundCommand'] {
  const { context, history } = dependencies

  // A gap in the history does not stop the command, which may be the one that repairs Kubernetes.
  const logHistoryGap = (error: unknown): void =>
    context.log('warn', 'app.not-protected', { message: errorText(error) })

  return async (command, { allowUnchecked }, send) => {
    if ('dryRun' in command && command.dryRun) return await send(command)
    if (command.verb === 'archives') {
      return (await answerIfImagesStay(dependencies, command)) ?? (await send(command))
    }

    const before = manifestsOf(context.settings().k3s)
    const after = manifestsAfter(command, before)
    if (after === null) return await send(command)

    const changes = await changesBetween(dependencies, before, after)
    const breakageRefusal = await refusalOfBreakage(dependencies, changes)
    if (breakageRefusal !== null) return breakageRefusal

    const [protectionRefusal] = await Promise.all([
      allowUnchecked === true ? null : holdClaims(dependencies, changes),
      history.recordOutcomes().catch(logHistoryGap),
    ])
    if (protectionRefusal !== null) return protectionRefusal

    const answer = await send(command)
    if (answer.ok) await history.record().catch(logHistoryGap)
    return answer
  }
}

/** Accepts a command that drops image archives without running it, if a kept version or a pod may still need them. */
async function answerIfImagesStay(
  { context, history }: GuardDependencies,
  { app, add, drop }: Extract<Command, { verb: 'archives' }>,
): Promise<CommandAnswer | null> {
  if (add !== null || drop.length === 0) return null

  const neededChecksums = await history.neededArchiveChecksums().catch((error: unknown) => {
    context.log('warn', 'app.not-protected', { message: errorText(error) })
    return null
  })

  const mayBeNeeded = neededChecksums === null || drop.some((checksum) => neededChecksums.has(checksum))
  return mayBeNeeded
    ? acceptedAnswer(`the images of ${app} stay until no kept version and no pod needs them`)
    : null
}

/** Returns the manifests that the plan has after a command, or null if the command is not about manifests. */
function manifestsAfter(command: Command, before: readonly Manifest[]): readonly Manifest[] | null {
  if (command.verb === 'manifest') {
    const { name, file } = command
    return [...before.filter((manifest) => manifest.name !== name), ...(file ? [{ name, ...file }] : [])]
  }
  const after = command.verb === 'config' && command.settings.k3s ? manifestsOf(command.settings.k3s) : before
  return sameManifests(after, before) ? null : after
}

async function changesBetween(
  dependencies: GuardDependencies,
  before: readonly Manifest[],
  after: readonly Manifest[],
): Promise<ManifestChange[]> {
  const { distribution } = dependencies.context.settings()
  if (!isKubernetes(distribution)) return []

  const changes: ManifestChange[] = []
  for (const name of new Set([...before, ...after].map((manifest) => manifest.name))) {
    const oldManifest = before.find((manifest) => manifest.name === name)
    const newManifest = after.find((manifest) => manifest.name === name)
    if (oldManifest?.sha256 === newManifest?.sha256) continue
    // k3s leaves the objects of a manifest that is no longer listed.
    if (newManifest === undefined && distribution === 'k3s') continue
    changes.push({
      name,
      before: oldManifest === undefined ? null : await currentObjects(dependencies, oldManifest),
      after: (newManifest && (await storedObjects(dependencies, newManifest))) ?? [],
    })
  }
  return changes
}

/** Returns null if this machine lacks the manifest, or cannot parse it. */
async function storedObjects(
  { context }: GuardDependencies,
  { sha256 }: Manifest,
): Promise<readonly DesiredObject[] | null> {
  const path = await context.content.find(sha256)
  if (path === null) return null
  const { objects, parseError } = await parseManifestContent(await readFile(path), manifestObjects)
  return parseError === null ? objects : null
}

async function currentObjects(
  dependencies: GuardDependencies,
  manifest: Manifest,
): Promise<readonly AppObject[]> {
  const stored = await storedObjects(dependencies, manifest)
  if (stored !== null) return stored
  const reports = await dependencies.apps.list(true)
  const report = reports.find(({ name, sha256 }) => name === manifest.name && sha256 === manifest.sha256)
  return report?.objects ?? wholeAppPlaceholder(manifest.name)
}

/** Refuses a manifest that deletes what its own objects need. */
async function refusalOfBreakage(
  { apps }: GuardDependencies,
  changes: readonly ManifestChange[],
): Promise<CommandAnswer | null> {
  for (const { name, before, after } of changes) {
    const suspectedNeeds = neededObjects(before ?? [], after)
    if (suspectedNeeds.length === 0) continue

    // The change deletes no object that is already gone, or that another app has taken over.
    const report = (await apps.list(false, name)).find((app) => app.name === name)
    const strays = new Set(report?.strays?.map(({ object }) => objectKey(object)))
    const needs = suspectedNeeds.filter(({ object }) => !strays.has(objectKey(object)))

    if (needs.length === 0) continue
    const { message, hint } = explainNeededObjects(name, needs)
    return refusedAnswer(message, hint)
  }
  return null
}

/**
 * Keeps the claims that the changes delete until their volumes are backed up (rule 33 of docs/protocol.md). Returns a
 * refusal if that fails.
 */
async function holdClaims(
  dependencies: GuardDependencies,
  changes: readonly ManifestChange[],
): Promise<CommandAnswer | null> {
  try {
    for (const change of changes) {
      const deleted = await objectsDeletedBy(dependencies, change)
      if (deleted.some(mayOwnClaims)) await dependencies.volumes.holdClaimsOf(deleted)
    }
    return null
  } catch (error) {
    dependencies.context.log('warn', 'app.not-protected', { message: errorText(error) })
    return refusedAnswer(
      `cannot protect the volumes that this change may delete: ${errorText(error)}`,
      'nothing was changed. Fix the cause and run the command on a ready server, or pass --skip-volume-backup ("allowUnchecked" in the API) to continue without a backup',
    )
  }
}

async function objectsDeletedBy(
  { apps }: GuardDependencies,
  { name, before, after }: ManifestChange,
): Promise<readonly AppObject[]> {
  if (before === null) {
    const hasLeftovers = await apps.hasLeftovers(name)
    return hasLeftovers === false ? [] : wholeAppPlaceholder(name)
  }
  return withoutObjects(before, after)
}
