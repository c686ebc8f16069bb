/** Turns the files or the reference of a planned upgrade into images that the cluster can download. */

import { basename } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { OsRelease } from '../../core/plan/os.ts'
import { OS_VERSION_LENGTH_MAX } from '../../core/plan/os-schema.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { KEEP_WAITING, waitFor } from '../framework/query-daemon.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import type { FileToSend } from './image-arguments.ts'
import type { PlannedUpgrade } from './plan-upgrade.ts'
import { sendFile } from './send-file.ts'
import type { StartOptions } from './upgrade-options.ts'

const PROGRESS_INTERVAL_MS = 1_000

/** Prepares the images, and prints what the machines would lose with them, such as a persistent directory. */
export async function resolveTarget(
  planned: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<OsRelease> {
  const target = await prepareTarget(planned, options, context)
  for (const line of await imageWarningLines(target, options, context)) context.printNote(line)
  return target
}

export async function imageWarningLines(
  target: OsRelease,
  options: StartOptions,
  context: Context,
): Promise<string[]> {
  const { warnings } = await context.connect(options).imageWarnings(target)
  return warnings.map((warning) => sanitizeText(`warning: ${warning}`))
}

/** Uploads the local files, or has the daemon resolve the reference. Images that have a URL need no preparation. */
export async function prepareTarget(
  { target, source, signature, files }: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<OsRelease> {
  const client = context.connect(options)
  const uploadedReleases: OsRelease[] = []
  for (const file of files) uploadedReleases.push(await uploadImage(file, client, options, context))
  if (uploadedReleases[0] !== undefined) {
    return {
      version: options.named ?? uploadedReleases[0].version,
      images: uploadedReleases.flatMap(({ images }) => images),
    }
  }

  if (source === null) return target
  if (!source.startsWith('ref:')) {
    context.printNote(`resolving ${source} and building the image, which can take several minutes`)
  }

  const imageRequest = { source, architectures: options.arch ?? [], signature }
  const answer = await requestImage(imageRequest, client, options, context)
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  return { version: options.named ?? answer.version, images: answer.images }
}

async function uploadImage(
  { file, measurement, ...imageRequest }: FileToSend,
  client: DaemonClient,
  options: StartOptions,
  context: Context,
): Promise<OsRelease> {
  const traits = { isSigned: imageRequest.signature !== null, arch: imageRequest.architectures[0] ?? null }
  const uploadReference = await sendFile(file, traits, client, context, measurement)

  context.printNote(
    file.form === 'container' ? 'building the image, which can take several minutes' : 'checking the image',
  )
  const answer = await requestImage({ ...imageRequest, source: uploadReference }, client, options, context)
  if (answer.ok) {
    return {
      version: answer.version ?? basename(file.name).slice(0, OS_VERSION_LENGTH_MAX),
      images: answer.images,
    }
  }

  // The daemon's error names its own copy of the uploaded image. Show the user's file name instead.
  const { uploadPath } = answer
  const message =
    uploadPath === undefined ? answer.message : answer.message.replaceAll(uploadPath, () => file.name)
  throw new CliError('MUSTER_E_REFUSED', message, answer.hint)
}

async function requestImage(
  imageRequest: Parameters<DaemonClient['image']>[0],
  client: DaemonClient,
  { retry }: StartOptions,
  context: Context,
): ReturnType<DaemonClient['image']> {
  using stack = new DisposableStack()
  const { signal } = stack.adopt(new AbortController(), (polling) => polling.abort())
  // A failure to read the progress must not end the conversion.
  printProgress(imageRequest.source, client, context, signal).catch(() => undefined)

  const answer = await client.image(imageRequest)
  if (answer.ok || !answer.needsRetry) return answer
  if (retry) return await client.image({ ...imageRequest, retry })
  throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint, { needsRetry: true })
}

async function printProgress(
  source: string,
  client: DaemonClient,
  context: Context,
  until: AbortSignal,
): Promise<void> {
  await sleep(PROGRESS_INTERVAL_MS, undefined, { signal: until })
  let lastStep: string | null = null
  await waitFor({
    request: () => client.imageProgress({ source }, until),
    intervalMs: PROGRESS_INTERVAL_MS,
    check({ step }) {
      if (step !== null && step !== lastStep && !until.aborted) context.printNote(sanitizeText(step))
      lastStep = step
      return KEEP_WAITING
    },
    stopSignal: until,
  })
}
