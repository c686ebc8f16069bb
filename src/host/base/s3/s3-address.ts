import ipaddr from 'ipaddr.js'

export interface BucketAddress {
  /** `https://HOST[:PORT]`, without the bucket. */
  readonly endpoint: string
  readonly bucket: string
  /** Empty, or ending with a slash. */
  readonly prefix: string
  /** Virtual-hosted style: BUCKET.HOST. */
  readonly isByHost: boolean
}

/** `s3.eu-central-1.amazonaws.com`, older forms, and each with a bucket in front. */
const AWS =
  /^(?:(?<bucket>.+)\.)?(?<host>s3(?:-fips)?(?:\.dualstack)?(?:[.-](?<region>[a-z]{2}(?:-[a-z]+)+-\d+))?\.amazonaws\.com(?:\.cn)?)$/

/** Anything else would send the client to another host. */
const LABEL = /^[a-z\d][a-z\d-]{1,61}[a-z\d]$/

/**
 * All readings of an address, the likeliest first. Elsewhere than at AWS, `https://a.example/b/c` is usually
 * bucket b; some providers serve that only at b.a.example, for others the bucket is a.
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
  if (bucket === undefined) return []
  const byPath = at(hostname, bucket, below, false)
  if (aws !== undefined || ipaddr.isValid(hostname.replace(/^\[|\]$/g, ''))) return [byPath]
  const [first = '', ...domain] = hostname.split('.')
  return [
    byPath,
    ...(LABEL.test(bucket) ? [{ ...byPath, isByHost: true }] : []),
    ...(LABEL.test(first) && domain.length > 0 ? [at(domain.join('.'), first, parts, true)] : []),
  ]
}

export const regionIn = (address: string): string | null =>
  AWS.exec(new URL(address).hostname)?.groups?.region ?? null
