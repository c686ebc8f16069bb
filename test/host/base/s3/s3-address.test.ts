import { expect, it } from 'vitest'
import { parseAwsRegion, possibleBuckets } from '../../../../src/host/base/s3/s3-address.ts'

const interpretations = (address: string): string[] =>
  possibleBuckets(address).map(({ endpoint, bucket, prefix, isVirtualHosted: isByHost }) =>
    [isByHost ? 'host' : 'path', endpoint, bucket, prefix].join(' '),
  )

it('an AWS S3 URL is parsed into its endpoint, bucket, prefix and region', () => {
  expect(interpretations('https://backups.s3.eu-central-1.amazonaws.com/shop-12')).toEqual([
    'host https://s3.eu-central-1.amazonaws.com backups shop-12/',
  ])
  expect(interpretations('https://my.backups.s3.amazonaws.com')).toEqual([
    'host https://s3.amazonaws.com my.backups ',
  ])
  expect(interpretations('https://s3.dualstack.eu-west-1.amazonaws.com/backups/a/b')).toEqual([
    'path https://s3.dualstack.eu-west-1.amazonaws.com backups a/b/',
  ])
  expect(
    ['backups.s3.eu-central-1', 's3-us-gov-west-1', 's3'].map((host) =>
      parseAwsRegion(`https://${host}.amazonaws.com/a`),
    ),
  ).toEqual(['eu-central-1', 'us-gov-west-1', null])
})

it('the S3 URL parser lists the possible buckets of a non-AWS URL, with path-style addressing before virtual-hosted-style addressing', () => {
  expect(interpretations('https://s3.example.org:9000/backups/shop%2012')).toEqual([
    'path https://s3.example.org:9000 backups shop 12/',
    'host https://s3.example.org:9000 backups shop 12/',
  ])
  expect(interpretations('https://backups.fsn1.example.org/shop-12')).toEqual([
    'path https://backups.fsn1.example.org shop-12 ',
    'host https://backups.fsn1.example.org shop-12 ',
    'host https://fsn1.example.org backups shop-12/',
  ])
  expect(interpretations('http://[::1]:9000/backups')).toEqual(['path http://[::1]:9000 backups '])
  expect(interpretations('https://s3.example.org/')).toEqual([])
})

it('an S3 URL without a path is accepted if the host name includes a bucket, and is rejected if the host name is only an endpoint', () => {
  expect(interpretations('https://shop.fsn1.example.org')).toEqual(['host https://fsn1.example.org shop '])
  expect(
    ['fsn1.example.org', 's3.west.example.org', '192.0.2.1'].flatMap((host) =>
      interpretations(`https://${host}`),
    ),
  ).toEqual([])
})
