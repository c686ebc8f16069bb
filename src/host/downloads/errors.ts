/**
 * Defines the errors of file downloads, and maps them to problem codes. Commands report these errors too, and muster
 * does not retry a command, so their hints must not promise a retry.
 */
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { HintedError } from '../../core/base/hinted-error.ts'
import type { HostProblem, ProblemCode } from '../../core/base/problem.ts'
import { ARTEFACT_BYTES_MAX } from '../../core/file-sources.ts'

export type ContentErrorCode =
  | 'MUSTER_E_CONTENT_CHECKSUM'
  | 'MUSTER_E_CONTENT_ORIGIN'
  | 'MUSTER_E_CONTENT_FILE'
  | 'MUSTER_E_CONTENT_SPACE'
  | 'MUSTER_E_CONTENT_NOBODY'

export class ContentError extends HintedError<ContentErrorCode> {
  override readonly name = 'ContentError'
}

const PROBLEM_CODES: Readonly<Record<ContentErrorCode, ProblemCode>> = {
  MUSTER_E_CONTENT_CHECKSUM: 'content.checksum',
  MUSTER_E_CONTENT_ORIGIN: 'content.origin',
  MUSTER_E_CONTENT_FILE: 'content.file',
  MUSTER_E_CONTENT_SPACE: 'content.no-space',
  MUSTER_E_CONTENT_NOBODY: 'content.nobody-has',
}

export const contentErrorToProblem = (error: ContentError): HostProblem => ({
  code: PROBLEM_CODES[error.code],
  message: error.message,
  hint: error.hint,
})

export const checksumMismatch = (
  artefact: { readonly name: string; readonly sha256: string },
  source: string,
  actualSha256: string,
): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_CHECKSUM',
    `${artefact.name} from ${source} has the SHA-256 ${actualSha256}, but ${artefact.sha256} is expected`,
    'correct the checksum or the URL in the configuration, or replace the file at the source',
  )

export const sizeMismatch = (
  artefact: { readonly name: string; readonly size: number | null },
  source: string,
  actualBytes: number,
): ContentError =>
  actualBytes > ARTEFACT_BYTES_MAX
    ? fileTooLargeError(`${artefact.name} from ${source}`, actualBytes)
    : new ContentError(
        'MUSTER_E_CONTENT_CHECKSUM',
        `${artefact.name} from ${source} has ${actualBytes} bytes or more, but its expected size is ${artefact.size} bytes`,
        'correct the size or the URL in the configuration, or replace the file at the source',
      )

export const fileTooLargeError = (fileName: string, bytes: number): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `${fileName} has ${(bytes / 1024 ** 3).toFixed(1)} GiB, but machines share only files of up to ${ARTEFACT_BYTES_MAX / 1024 ** 3} GiB`,
    'make the file smaller: leave out what can be downloaded later, such as container images',
  )

/** Builds the error for a file that has no download URL and that no connected machine has. */
export const noSourceError = (artefact: { readonly name: string; readonly sha256: string }): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_NOBODY',
    `no connected machine has ${artefact.name} (SHA-256 ${artefact.sha256}), and the file has no download URL`,
    'load the file on one of the machines with `muster bundle load`, or add its URL to the configuration',
  )

/** Converts a file system error to a ContentError. A full disk has its own code, because an operator can fix it. */
export function diskError(error: unknown, context: string): ContentError {
  if (error instanceof ContentError) return error
  const errno = errorCode(error)
  const reason = errorText(error)
  if (errno === 'ENOSPC' || errno === 'EDQUOT' || errno === 'EFBIG') return noSpaceError(context, reason)
  return new ContentError(
    'MUSTER_E_CONTENT_FILE',
    `${context}: ${reason}`,
    'check the file, and check `dmesg` for disk errors',
    { cause: error },
  )
}

export const noSpaceError = (
  context: string,
  reason: string,
  directory = 'the state directory',
): ContentError =>
  new ContentError(
    'MUSTER_E_CONTENT_SPACE',
    `${context}: not enough space (${reason})`,
    `free some space on the file system of ${directory}, then repeat any command that failed`,
  )
