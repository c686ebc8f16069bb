/** Verifies a request's AWS Signature Version 4 and body hash, without using code from muster or the AWS SDK. */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import type { IncomingMessage } from 'node:http'

export const S3_KEYS = { id: 'lab-key', secret: 'lab/secret+key' } as const
/** The file that `s3_credentials_file` names in muster's configuration. */
export const S3_CREDENTIALS = `[default]\naws_access_key_id = ${S3_KEYS.id}\naws_secret_access_key = ${S3_KEYS.secret}\n`
export const S3_REGION = 'lab-1'

const SCHEME =
  /^AWS4-HMAC-SHA256 Credential=([^/]+)\/(\d{8})\/([^/]+)\/s3\/aws4_request, ?SignedHeaders=([^,]+), ?Signature=([0-9a-f]{64})$/
/** The clock skew that S3 tolerates. */
const SKEW_MS = 15 * 60_000

/** S3's error code and message; null if the signature is valid. */
export function signatureError(request: IncomingMessage, body: Buffer): [string, string] | null {
  const { headers, method, url = '' } = request
  const parts = SCHEME.exec(headers.authorization ?? '')
  if (parts === null) return ['AccessDenied', 'Access Denied']
  const [, id, day = '', region, names = '', signature = ''] = parts
  if (id !== S3_KEYS.id) return ['InvalidAccessKeyId', 'The Access Key Id you provided does not exist']
  if (region !== S3_REGION) return ['AuthorizationHeaderMalformed', `the region '${region}' is wrong`]
  const time = String(headers['x-amz-date'])
  const at = Date.parse(time.replace(/^(....)(..)(..)T(..)(..)(..)Z$/, '$1-$2-$3T$4:$5:$6Z'))
  if (!time.startsWith(day) || !(Math.abs(Date.now() - at) < SKEW_MS))
    return [
      'RequestTimeTooSkewed',
      'The difference between the request time and the server time is too large',
    ]
  const signed = names.split(';')
  const needed = ['host', ...Object.keys(headers).filter((name) => name.startsWith('x-amz-'))]
  if (needed.some((name) => !signed.includes(name)))
    return ['AccessDenied', 'There were headers present in the request which were not signed']
  const sum = String(headers['x-amz-content-sha256'])
  if (sum !== createHash('sha256').update(body).digest('hex'))
    return ['XAmzContentSHA256Mismatch', "The provided 'x-amz-content-sha256' header does not match"]
  const [path = '', search = ''] = url.split('?')
  const query = search.split('&').filter(Boolean).sort().join('&')
  let request256 = `${method}\n${path}\n${query}\n`
  for (const name of signed) request256 += `${name}:${String(headers[name]).trim()}\n`
  request256 += `\n${names}\n${sum}`
  let key: Buffer | string = `AWS4${S3_KEYS.secret}`
  for (const text of [day, region, 's3', 'aws4_request'])
    key = createHmac('sha256', key).update(text).digest()
  const hashed = createHash('sha256').update(request256).digest('hex')
  const text = `AWS4-HMAC-SHA256\n${time}\n${day}/${region}/s3/aws4_request\n${hashed}`
  const wanted = createHmac('sha256', key).update(text).digest()
  return timingSafeEqual(wanted, Buffer.from(signature, 'hex'))
    ? null
    : [
        'SignatureDoesNotMatch',
        'The request signature we calculated does not match the signature you provided',
      ]
}
