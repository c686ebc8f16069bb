/** Splits an S3 URL into endpoint, bucket and key prefix. */
import ipaddr from 'ipaddr.js'

export interface BucketAddress {
  /** `https://HOST[:PORT]`, without the bucket. */
  readonly endpoint: string
  readonly bucket: string
  /** The object key prefix. It is empty or ends with a slash. */
  readonly prefix: string
  /** Whether the bucket is addressed in virtual-hosted style (BUCKET.HOST) instead of by path. */
  readonly isByHost: boolean
}

/** Matches AWS S3 host names such as `s3.eu-central-1.amazonaws.com`, with an optional bucket in front. */
const AWS =
  /^(?:(?<bucket>.+)\.)?(?<host>s3(?:-fips)?(?:\.dualstack)?(?:[.-](?<region>[a-z]{2}(?:-[a-z]+)+-\d+))?\.amazonaws\.com(?:\.cn)?)$/

/** Matches S3 bucket names that are a single DNS label, and are therefore safe to put into a host name. */
const LABEL = /^[a-z\d][a-z\d-]{1,61}[a-z\d]$/

/**
 * Returns the buckets that an S3 URL may refer to, most likely first. Outside AWS, `https://a.example/b/c` can mean
 * bucket `b` in path style, bucket `b` in virtual-hosted style (b.a.example), or bucket `a`.
 */
export function possibleBuckets(address: string): BucketAddress[] {
  const { protocol, hostname, port, pathname } = new URL(address)
  const parts = pathname
    .split('/')
    .filter((part) => part !== '')
    .map(decodeURIComponent)

  const at = (host: string, bucket: string, below: readonly string[], isByHost: boolean): BucketAddress => ({
    endpoint: `${protocol}//${host}${port === '' ? '' : `:${port}`}`,
    bucket,
    prefix: below.map((part) => `${part}/`).join(''),
    isByHost,
  })

  const aws = AWS.exec(hostname)?.groups
  if (aws?.bucket !== undefined) return [at(aws.host ?? '', aws.bucket, parts, true)]
  const [bucket, ...below] = parts
  const [first = '', ...domain] = hostname.split('.')
  const isPathOnly = aws !== undefined || ipaddr.isValid(hostname.replace(/^\[|\]$/g, ''))
  const inHost =
    !isPathOnly && LABEL.test(first) && domain.length > 0 ? [at(domain.join('.'), first, parts, true)] : []
  // If the S3 URL has no path, the bucket can only be in the host name, as in `bucket.region.example.com`. A host name
  // with fewer than four labels is assumed to contain no bucket.
  if (bucket === undefined) return domain.length > 2 ? inHost : []
  const byPath = at(hostname, bucket, below, false)
  return [byPath, ...(!isPathOnly && LABEL.test(bucket) ? [{ ...byPath, isByHost: true }] : []), ...inHost]
}

export const regionIn = (address: string): string | null =>
  AWS.exec(new URL(address).hostname)?.groups?.region ?? null
