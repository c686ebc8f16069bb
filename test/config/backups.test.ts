import { afterAll, describe, expect, it } from 'vitest'
import { makeFiles, read, TOKEN } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const KEYS = 'aws_access_key_id = a\naws_secret_access_key = b\n'
const withBucket = (s3: string, keys = KEYS) =>
  read([
    files.write(
      'muster.yaml',
      `muster: {token: ${TOKEN}, backups: {s3: "${s3}", s3_credentials_file: ${files.write('keys', keys)}}}\n`,
    ),
  ])

describe('reading the S3 backup settings', () => {
  it('derives the region from a virtual-hosted AWS URL, and uses us-east-1 for a non-AWS URL', () => {
    const { backups } = withBucket('https://backups.s3.eu-central-1.amazonaws.com')
    expect(backups.s3?.region).toBe('eu-central-1')
    expect(withBucket('https://s3.example.org/backups').backups.s3?.region).toBe('us-east-1')
  })

  it('warns if the credentials lack aws_secret_access_key', () => {
    expect(withBucket('https://s3.example.org/backups').warnings).toEqual([])
    expect(withBucket('https://s3.example.org/backups', 'aws_access_key_id = a\n').warnings).toMatchObject([
      {
        code: 'config.backup-keys',
        message: expect.stringMatching(/lacks aws_secret_access_key: backups do not reach/),
      },
    ])
  })
})
