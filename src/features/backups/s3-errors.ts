/** Translates S3 errors into messages with a hint. */

import { errorCode, errorText } from '../../core/base/error-text.ts'
import { asError } from '../../host/base/as-error.ts'
import { connectionFailureReason } from '../../host/base/outbound/failure-reason.ts'
import { PROXY_HINT, ProxyError } from '../../host/base/outbound/proxies.ts'
import { Redactor } from '../../host/observe/journal/redactor.ts'
import { BackupError } from './backup-errors.ts'
import { loadS3Keys, type S3Target, settingNames } from './s3-target.ts'

/** The fields of an AWS SDK error. The SDK is bundled separately, so `instanceof` cannot identify its errors. */
interface SdkError extends Error {
  readonly Region?: string
  readonly Endpoint?: string
  readonly $metadata: { readonly httpStatusCode?: number }
}

export function httpStatusOf(error: unknown): number | null {
  return error instanceof Error && '$metadata' in error
    ? ((error as SdkError).$metadata.httpStatusCode ?? null)
    : null
}

/** Whether S3 rejected the request permanently, so that a retry cannot succeed. */
export const isRefusal = (error: unknown): boolean => {
  const status = httpStatusOf(error)
  return status !== null && status >= 300 && status < 500 && status !== 408 && status !== 429
}

export const isArchived = (error: unknown): boolean =>
  error instanceof Error && error.name === 'InvalidObjectState'

interface RequestContext {
  readonly host: string
  readonly bucket: string
  readonly target: S3Target
}

/** Returns a hint for an S3 error code. See docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html. */
function findS3Hint({ name, Region, Endpoint }: SdkError, { bucket, target }: RequestContext): string | null {
  const { keysFile, region, url } = settingNames(target)
  switch (name) {
    case 'InvalidAccessKeyId':
      return `correct aws_access_key_id in ${keysFile}; temporary keys need their aws_session_token, too`
    case 'SignatureDoesNotMatch':
      return `correct aws_secret_access_key in ${keysFile}`
    case 'ExpiredToken':
    case 'InvalidToken':
      return `renew the keys in ${keysFile}: temporary keys expire after some hours, and muster needs permanent ones`
    case 'RequestTimeTooSkewed':
      return 'set this machine’s clock: it is off by more than 15 minutes'
    case 'AuthorizationHeaderMalformed':
    case 'IllegalLocationConstraintException':
      return `set the bucket’s region in ${region}${Region === undefined ? '' : `: ${Region}`}`
    case 'PermanentRedirect':
      return `the bucket is in another region: use ${Endpoint ?? 'that region’s endpoint'} in ${url}`
    case 'NoSuchBucket':
      return `create the bucket ${bucket} there, or correct ${url}: https://HOST/BUCKET/PREFIX`
    case 'InvalidObjectState':
      return 'the object is archived: restore it from archive storage first. Do not archive new backups immediately, because muster reads them back after the upload'
    case 'AccessDenied':
    case 'Forbidden':
      return `allow the credentials in ${keysFile} to list the bucket ${bucket}, and to read, write and delete its objects`
    default:
      return null
  }
}

/** The SDK cannot parse a web page as XML. MinIO's console recognises S3 requests, and names the mistake. */
const isFromWebPage = ({ message }: SdkError, status: number): boolean =>
  status < 500 && /Deserialization error|must be made to API port/.test(message)

export function toBackupError(error: unknown, request: RequestContext): BackupError {
  if (error instanceof BackupError) return error
  if (error instanceof ProxyError) return new BackupError(error.message, PROXY_HINT)

  const status = httpStatusOf(error)
  if (status === null || !(error instanceof Error)) {
    const reason =
      asError(error).name === 'TimeoutError' ? 'no answer' : connectionFailureReason(asError(error))
    const isUntrusted = /CERT|LEAF_SIGNATURE/.test(errorCode(error) ?? '')
    return new BackupError(
      `${request.host}: ${reason}`,
      isUntrusted
        ? 'set origin.ca_file to the CA certificate of the S3 endpoint'
        : 'check that this machine can reach the S3 endpoint',
    )
  }

  const sdkError = error as SdkError
  if (isFromWebPage(sdkError, status)) {
    return new BackupError(
      `${request.host} returned HTTP status ${status}, but does not answer like an S3 API`,
      `check the scheme, host and port in ${settingNames(request.target).url}. Use the S3 endpoint, not the web console: with MinIO, that is usually port 9000 instead of 9001`,
      { cause: error },
    )
  }

  const texts = [sdkError.name, errorText(sdkError)].filter((part) => part !== '' && part !== 'UnknownError')
  return new BackupError(
    `${request.host} returned HTTP status ${status}, ${redactKeys([...new Set(texts)].join(': '), request.target)}`,
    findS3Hint(sdkError, request) ?? 'look up this error in the provider’s documentation',
    { cause: error },
  )
}

/** Redacts the credentials, because some providers quote the key ID in their errors. */
const redactKeys = (text: string, target: S3Target): string =>
  'keys' in target
    ? new Redactor(Object.values(loadS3Keys(target)).filter((key) => key !== null)).redact(text)
    : text
