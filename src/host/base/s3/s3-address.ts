/** Splits an S3 URL into endpoint, bucket and key prefix. */
import ipaddr from 'ipaddr.js'

export interface BucketAddress {
  /** `https://HOST[:PORT]`, without the bucket. */
  readonly endpoint: string
  readonly bucket: string
  /** The object key prefix. It is empty or ends with a slash. */
  readonly prefix: string
  /** Whether the bucket is addressed in virtual-hosted style (BUCKET.HOST) instead of by path. */
  readonly isVirtualHosted: boolean
}

/** Matches AWS S3 host names such as `s3.eu-central-1.amazonaws.com`, with an optional bucket in front. */
const AWS_HOST =
  /^(?:(?<bucket>.+)\.)?(?<host>s3(?:-fips)?(?:\.dualstack)?(?:[.-](?<region>[a-z]{2}(?:-[a-z]+)+-\d+))?\.amazonaws\.com(?:\.cn)?)$/

/** Matches S3 bucket names that are a single DNS label, and are therefore safe to put into a host name. */
const DNS_LABEL = /^[a-z\d][a-z\d-]{1,61}[a-z\d]$/

/**
 * Returns the buckets that an S3 URL may refer to, most likely first. Outside AWS, `https://a.example/b/c` can mean
 * bucket `b` in path style, bucket `b` in virtual-hosted style (b.a.example), or bucket `a`.
 */
export function possibleBuckets(address: string): BucketAddress[] {
  const { protocol, hostname, port, pathname } = new URL(address)
  const pathSegments = pathname
    .split('/')
    .filter((segment) => segment !== '')
    .map(decodeURIComponent)

  const buildAddress = (
    host: string,
    bucket: string,
    prefixSegments: readonly string[],
    isVirtualHosted: boolean,
  ): BucketAddress => ({
    endpoint: `${protocol}//${host}${port === '' ? '' : `:${port}`}`,
    bucket,
    prefix: prefixSegments.map((segment) => `${segment}/`).join(''),
    isVirtualHosted,
  })

  const awsMatch = AWS_HOST.exec(hostname)?.groups
  if (awsMatch?.bucket !== undefined) {
    return [buildAddress(awsMatch.host ?? '', awsMatch.bucket, pathSegments, true)]
  }

  const [bucket, ...prefixSegments] = pathSegments
  const [firstLabel = '', ...domain] = hostname.split('.')
  const isPathOnly = awsMatch !== undefined || ipaddr.isValid(hostname.replace(/^\[|\]$/g, ''))
  const bucketInHost =
    !isPathOnly && DNS_LABEL.test(firstLabel) && domain.length > 0
      ? [buildAddress(domain.join('.'), firstLabel, pathSegments, true)]
      : []

  // If the S3 URL has no path, the bucket can only be in the host name, as in `bucket.region.example.com`. A host name
  // with fewer than four labels is assumed to contain no bucket.
  if (bucket === undefined) return domain.length > 2 ? bucketInHost : []

  const pathStyle = buildAddress(hostname, bucket, prefixSegments, false)
  const virtualHosted = !isPathOnly && DNS_LABEL.test(bucket) ? [{ ...pathStyle, isVirtualHosted: true }] : []
  return [pathStyle, ...virtualHosted, ...bucketInHost]
}

export const parseAwsRegion = (address: string): string | null =>
  AWS_HOST.exec(new URL(address).hostname)?.groups?.region ?? null
