/** Distributes the images of `app apply --image` before the manifest is applied. */

import {
  confirmAndSend,
  describeRequiredLevel,
  raiseLevelIfNeeded,
  requireAccepted,
} from '../../../cli/framework/cluster-command.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { CliError } from '../../../cli/framework/errors.ts'
import { cannotTellError, KEEP_WAITING, queryDaemon, waitFor } from '../../../cli/framework/query-daemon.ts'
import { sendFile } from '../../../cli/rollout/send-file.ts'
import { parseDuration } from '../../../cli/terminal/duration.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import type { Archive } from '../../../core/kubernetes/app-archives.ts'
import type { Command } from '../../../core/plan/commands.ts'
import { formatMebibytes } from '../../../host/base/files/free-space.ts'
import { APP_ROUTES, HISTORY_ROUTES } from '../api.ts'
import { findImageNames } from '../manifest-content.ts'
import { type AppOptions, warnAndConfirm } from './app-options.ts'
import type { AppChange } from './compute-change.ts'
import { type OpenedArchive, openArchive } from './image-archive.ts'
import { checkImages } from './image-checks.ts'
import { concurrentChangeError, readArchives } from './manifest-requests.ts'

/** The polling interval. Each machine answers at most one request per second. */
const POLL_INTERVAL_MS = 1_500

const archivesCommand = (
  app: string,
  add: Archive | null,
  drop: string[] = [],
): Extract<Command, { verb: 'archives' }> => ({
  verb: 'archives',
  app,
  add,
  drop,
})

/**
 * Opens the image archives, and rejects any that no pod of the manifest could use. `manifest` is null for a Helm chart
 * that could not be rendered. All images then count as used, so only their architectures are checked.
 */
export async function openImageArchives(
  paths: readonly string[],
  manifest: string | null,
  isUpdate: boolean,
  options: AppOptions,
  context: Context,
): Promise<OpenedArchive[]> {
  if (paths.length === 0) return []

  const manifestImages = findImageNames(manifest ?? '')
  const clusterImages = await context.connect(options).routes(APP_ROUTES).appImages({ machines: '1' })
  const architectures = [
    ...new Set(clusterImages.machines.flatMap(({ report }) => report?.architecture ?? [])),
  ]

  const openedArchives = await Promise.all(paths.map(openArchive))
  const text = manifest ?? `# ${openedArchives.flatMap(({ archive }) => archive.images).join(' ')}`
  for (const warning of checkImages(openedArchives, text, { architectures, isUpdate })) {
    context.printNote(`warning: ${warning}`)
  }

  for (const { archive } of openedArchives) {
    const usedImages = archive.images.filter((name) => manifestImages.has(name))

    const isConflictingArchive = ({ sha256, images }: Archive) =>
      sha256 !== archive.sha256 && images.some((image) => usedImages.includes(image))

    if (clusterImages.archives.some(isConflictingArchive)) {
      context.printNote(
        `The cluster already has ${joinNames(usedImages)} from a different archive. Running pods keep the old image until they restart.`,
      )
    }
  }
  return openedArchives
}

export const formatArchiveUpload = ({ archive: { images, size } }: OpenedArchive): string =>
  `${joinNames(images)} would be copied to all machines: ${formatMebibytes(size)}`

export async function requireUploadsAccepted(
  { name, uploads }: AppChange,
  options: AppOptions,
  context: Context,
): Promise<void> {
  for (const { archive } of uploads) await requireAccepted(archivesCommand(name, archive), options, context)
}

export async function distributeImages(
  { name: app, uploads, reinstatedArchives }: AppChange,
  options: AppOptions,
  context: Context,
): Promise<void> {
  if (uploads.length + reinstatedArchives.length === 0) return

  if (options.yes !== true) {
    await warnAndConfirm(
      await describeRequiredLevel(archivesCommand(app, null), options, context),
      options,
      context,
    )
    await raiseLevelIfNeeded(archivesCommand(app, null), options, context)
  }

  const client = context.connect(options)
  for (const { file, archive } of uploads) {
    // Do a dry run first, so that a rejection comes before an upload of several gigabytes.
    await confirmAndSend({ ...archivesCommand(app, archive), dryRun: true }, null, options, context)
    await sendFile(file, { isSigned: false }, client, context, archive)
    await confirmAndSend(archivesCommand(app, archive), null, options, context)
  }
  for (const archive of reinstatedArchives) {
    await confirmAndSend(archivesCommand(app, archive), null, options, context)
    context.printNote(`The earlier build of ${joinNames(archive.images)} is back.`)
  }

  await waitForImagesOnMachines(
    [...uploads.map(({ archive }) => archive), ...reinstatedArchives].map(({ sha256 }) => sha256),
    options,
    context,
  )
}

/** Waits until all reachable machines have the archives. Other machines fetch them when they return. */
async function waitForImagesOnMachines(
  checksums: readonly string[],
  options: AppOptions,
  context: Context,
): Promise<void> {
  const routes = context.connect(options).routes(APP_ROUTES)
  let lastLine = ''

  await waitFor({
    request: () => routes.appImages({ machines: '1' }),
    intervalMs: POLL_INTERVAL_MS,
    check({ machines }) {
      const pendingMachines = machines.filter(
        ({ report }) => !checksums.every((checksum) => report?.ready.includes(checksum)),
      )
      if (pendingMachines.length === 0) return

      const [failure] = pendingMachines.flatMap(({ report }) =>
        checksums.flatMap((checksum) => report?.faults[checksum] ?? []),
      )
      const names = joinNames(pendingMachines.map(({ name }) => name))
      const line = failure === undefined ? names : `${names}: ${failure}`
      if (line !== lastLine) context.printNote(`Waiting for the images on ${line}`)
      lastLine = line
      return KEEP_WAITING
    },
    stopSignal: context.io.timeout(parseDuration(options.timeout)),
    onStop(lastError) {
      if (lastError !== null)
        throw cannotTellError('the container images have reached the machines', lastError)
      throw new CliError(
        'MUSTER_E_NOT_REACHED',
        `timed out waiting for the container images to reach ${lastLine}`,
        'the manifest was not applied. The machines keep trying to import the images: run the command again to wait longer, or omit --image to apply the manifest now',
      )
    },
  })
}

/** Throws if another command made the leader delete an upload before the manifest that needs it had arrived. */
export async function requireImagesKept(
  { name, uploads }: AppChange,
  options: AppOptions,
  context: Context,
): Promise<void> {
  if (uploads.length === 0) return

  const { archives } = await context.connect(options).routes(APP_ROUTES).appImages({})
  if (!uploads.every(({ archive }) => archives.some(({ sha256 }) => sha256 === archive.sha256))) {
    throw concurrentChangeError(name)
  }
}

/** Removes the uploads of an app whose first `apply` was interrupted. Returns the result, or null if there are none. */
export async function dropAbandonedImages(
  app: string,
  options: AppOptions,
  context: Context,
): Promise<string | null> {
  const client = context.connect(options)
  const appArchives = (await readArchives(client)).filter((archive) => archive.app === app)
  if (appArchives.length === 0) return null

  const history = await queryDaemon(() => client.routes(HISTORY_ROUTES).appHistory({ app }))
  if (history.kind === 'cannot-tell') {
    throw cannotTellError(`a kept version needs the images of ${app}`, history.error)
  }

  const { versions } = history.value
  const neededChecksums = versions.flatMap(({ archives }) => archives.map(({ sha256 }) => sha256))
  const unneededChecksums = appArchives
    .map(({ sha256 }) => sha256)
    .filter((checksum) => !neededChecksums.includes(checksum))
  if (unneededChecksums.length === 0) return null
  if (options.dryRun) return `the images of ${app} would be removed`

  const basis = { app: { name: app, sha256: null } }
  const answer = await confirmAndSend(
    archivesCommand(app, null, unneededChecksums),
    null,
    { ...options, basis },
    context,
  )
  // The daemon accepts the command but keeps the images if a pod still needs them.
  const areKept = (await readArchives(client)).some(({ sha256 }) => unneededChecksums.includes(sha256))
  return areKept ? answer : `the images of ${app} are removed`
}
