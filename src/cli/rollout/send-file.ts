/** Uploads an image file to a member, with progress output and resumption after interruptions. */

import { errorText } from '../../core/base/error-text.ts'
import { shellQuotedIfNeeded } from '../../core/base/shell-quoted.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError } from '../../host/api/errors.ts'
import { formatMebibytes } from '../../host/base/files/free-space.ts'
import { UPLOAD_CHUNK_BYTES } from '../../host/os/sources/upload-requests.ts'
import { type ImageFile, measureImage, rechunk } from '../../tools/disk-images/image-file.ts'
import type { Context } from '../framework/context.ts'
import { CliError } from '../framework/errors.ts'
import { KEEP_WAITING, queryDaemon, waitFor } from '../framework/query-daemon.ts'
import { isDaemonUnavailable } from '../status/daemon-unavailable.ts'
import { sanitizeText } from '../terminal/sanitize.ts'
import { ChunkSender, type UploadAnswer } from './chunk-sender.ts'

/** How long to retry an interrupted upload. This is longer than a router or member takes to restart. */
const RETRY_TIMEOUT_MS = 5 * 60_000
const RETRY_INTERVAL_MS = 2_000

/**
 * Uploads the file, and returns the `upload:` reference under which the member stores it.
 * @param measurement the checksum and size, if the caller has already computed them
 */
export async function sendFile(
  file: ImageFile,
  { isSigned, arch = null }: { readonly isSigned: boolean; readonly arch?: string | null },
  client: DaemonClient,
  context: Context,
  measurement?: Awaited<ReturnType<typeof measureImage>>,
): Promise<string> {
  context.printNote(
    file.isInDisk
      ? `reading the system in ${file.name}; its token ${'config' in file ? 'stays' : 'and its cloud-config stay'} here`
      : `reading ${file.name}`,
  )

  const { sha256, size } = measurement ?? (await measureImage(file))
  if (file.form === 'file-system') {
    // This check only saves the upload. Without an answer, the daemon checks the size afterwards.
    const reply = await queryDaemon(() => client.checkImageSize({ digest: sha256, size, arch }))
    if (reply.kind === 'answered' && !reply.value.ok) {
      throw new CliError('MUSTER_E_REFUSED', `${file.name}: ${reply.value.message}`, reply.value.hint)
    }
  }

  const upload = { sha256, size, form: file.form, isSigned }
  let uploadedBytes = acknowledgedBytes(await client.upload(upload), file)
  if (uploadedBytes === upload.size) {
    context.printNote('skipping the upload: the cluster has this file already')
  } else if (uploadedBytes > 0) {
    context.printNote(`${formatMebibytes(uploadedBytes)} were already uploaded; sending the rest`)
  }

  using progress = createProgressReporter(upload.size, context)
  const sender = new ChunkSender(client, upload)
  while (uploadedBytes < upload.size) {
    progress.show(uploadedBytes, sender.changedBytes)
    let offset = uploadedBytes
    for await (const chunk of rechunk(file.read(), UPLOAD_CHUNK_BYTES, uploadedBytes)) {
      uploadedBytes = acknowledgedBytes(
        await withRetries(() => sender.send(chunk, offset), progress.printNote, context),
        file,
      )
      progress.show(uploadedBytes, sender.changedBytes)
      offset += chunk.length
      // If the member expects another offset, the outer loop rereads the file from there.
      if (uploadedBytes !== offset) break
    }

    // The file ended before the size that was measured.
    if (uploadedBytes === offset && uploadedBytes < upload.size) {
      throw new CliError(
        'MUSTER_E_REFUSED',
        `${file.name} changed while it was being uploaded`,
        'wait until the file is completely written, then run the command again',
      )
    }
  }
  return `upload:${upload.sha256}`
}

function acknowledgedBytes(answer: UploadAnswer, file: ImageFile): number {
  const { name, isInDisk } = file
  if (answer.ok) return answer.bytes

  const needsExtraction = isInDisk && answer.code === 'MUSTER_E_SLOT_SIGNATURE'
  const extractHint = needsExtraction
    ? `extract the OS image with \`muster image extract ${shellQuotedIfNeeded(name)} FILE${'config' in file ? ' --with-config' : ''}\`, then `
    : ''
  throw new CliError('MUSTER_E_REFUSED', `${name}: ${answer.message}`, `${extractHint}${answer.hint}`)
}

function withRetries<T>(
  request: () => Promise<T>,
  printNote: Context['printNote'],
  { io }: Context,
): Promise<T> {
  let retryDeadline: AbortSignal | null = null
  return waitFor<T, T>({
    request,
    intervalMs: RETRY_INTERVAL_MS,
    check: (answer) => answer,
    onFailure(error) {
      if (!isDaemonUnavailable(error)) throw error
      if (retryDeadline === null) printNote(`${errorText(error)}; trying again`)
      retryDeadline ??= io.timeout(RETRY_TIMEOUT_MS)
      if (!retryDeadline.aborted) return KEEP_WAITING

      throw new DaemonApiError(
        'MUSTER_E_NOT_REACHED',
        `the upload was interrupted: ${errorText(error)}`,
        'run the command again within a day to resume the upload',
        { cause: error },
      )
    },
  })
}

/** Reports upload progress: as one updating line on a terminal, and otherwise as a line for every 10 %. */
function createProgressReporter(size: number, { io: { stderr }, printNote }: Context) {
  let tenths = -1
  let isLineOpen = false

  const endLine = (): void => {
    if (isLineOpen) stderr.write('\n')
    isLineOpen = false
  }

  return {
    show(bytes: number, changedBytes: number | null): void {
      const progressText = `${formatMebibytes(bytes)} of ${formatMebibytes(size)} (${Math.floor((100 * bytes) / size)} %)`
      const line = sanitizeText(
        changedBytes === null
          ? `sent ${progressText}`
          : `sent ${formatMebibytes(changedBytes)} of changes for ${progressText}`,
      )

      const previousTenths = tenths
      tenths = Math.floor((10 * bytes) / size)
      isLineOpen = stderr.isTTY === true
      if (isLineOpen) stderr.write(`\r${line}\x1b[K`)
      else if (tenths !== previousTenths) printNote(line)
    },
    printNote(text: string): void {
      endLine()
      printNote(text)
    },
    [Symbol.dispose]: endLine,
  }
}
