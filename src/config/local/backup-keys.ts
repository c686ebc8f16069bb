/** The syntax of the backup settings. */
import ipaddr from 'ipaddr.js'
import { parseAwsRegion, possibleBuckets } from '../../host/base/s3/s3-address.ts'
import { absolutePath, checkedString, duration, text, trueOrFalse, wholeNumber } from '../reading/values.ts'

export const DAY_MS = 86_400_000
const BACKUP_INTERVAL_MIN_MS = 60_000
const TIME_OF_DAY = /^([01]\d|2[0-3]):([0-5]\d)$/

export const backupKeys = () => ({
  every: duration(30 * DAY_MS, '720h', 'never').refine((ms) => ms === 0 || ms >= BACKUP_INTERVAL_MIN_MS, {
    error: 'must be at least a minute, or 0s for no schedule',
  }),
  at: checkedString('a time of day such as 03:00', (value) =>
    TIME_OF_DAY.test(value) ? null : 'must be a time of day in UTC, such as 03:00',
  ).transform((value) => {
    const [hours = 0, minutes = 0] = value.split(':').map(Number)
    return (hours * 60 + minutes) * 60_000
  }),
  keep: wholeNumber(1, 100),
  folder: absolutePath,
  drill: trueOrFalse,
  s3: checkedString('a URL', bucketUrlError),
  s3_region: text('the name of a region'),
  s3_credentials_file: text('the name of a file'),
})

/** Returns the region of a bucket for which none is configured. Most providers other than AWS accept us-east-1. */
export const defaultBucketRegion = (url: string): string => parseAwsRegion(url) ?? 'us-east-1'

export function bucketUrlError(value: string): string | null {
  if (!/^https?:\/\/[^/?#@]+(\/[^?#]*)?$/i.test(value) || !isBucketUrl(value)) {
    return 'is not the URL of a bucket: write https://HOST/BUCKET or https://HOST/BUCKET/PREFIX, and any % in it as %25'
  }

  const host = new URL(value).hostname.replace(/^\[|\]$/g, '')
  const isLinkLocal = ipaddr.isValid(host) && ipaddr.process(host).range() === 'linkLocal'
  return isLinkLocal
    ? 'has a link-local host: such addresses belong to services of the machine or the cloud, not to S3'
    : null
}

function isBucketUrl(address: string): boolean {
  try {
    return possibleBuckets(address).length > 0
  } catch {
    return false
  }
}
