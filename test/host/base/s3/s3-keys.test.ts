import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { parseS3Keys, readS3Keys, s3KeysWarning } from '../../../../src/host/base/s3/s3-keys.ts'
import { putFile, testDirectory } from '../../../directories.ts'

const file = (text: string | Buffer): string => putFile(join(testDirectory(), 'keys'), text)

const ID = 'AKIAIOSFODNN7EXAMPLE'
const SECRET = 'wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY'
const KEYS = { id: ID, secret: SECRET, sessionToken: null }
const TOKEN = 'IQoJb3JpZ2luX2VjEXAMPLE=='
const WITH_TOKEN = { ...KEYS, sessionToken: TOKEN }
const plain = `aws_access_key_id = ${ID}\naws_secret_access_key = ${SECRET}\n`

describe('the parser of S3 credentials files', () => {
  it.each([
    ['has two `name = value` lines', plain, KEYS],
    ['uses AWS_* variable names', `AWS_ACCESS_KEY_ID=${ID}\nAWS_SECRET_ACCESS_KEY=${SECRET}`, KEYS],
    [
      'has `name: value` lines and comments',
      `# mine\naws_access_key_id: ${ID}  # old\naws_secret_access_key: ${SECRET}`,
      KEYS,
    ],
    [
      'has shell `export` lines',
      `export AWS_ACCESS_KEY_ID="${ID}"\nexport AWS_SECRET_ACCESS_KEY='${SECRET}'\n`,
      KEYS,
    ],
    ['has a BOM and CRLF line endings', `\uFEFF${plain.replaceAll('\n', '\r\n')}`, KEYS],
    ['is encoded as UTF-16', Buffer.from(`\uFEFF${plain}`, 'utf16le'), KEYS],
    [
      'has the format of ~/.aws/credentials',
      `[default]\n${plain}aws_session_token = ${TOKEN}\n[other]\naws_access_key_id = x\n`,
      WITH_TOKEN,
    ],
    ['has the keys in its second profile', `[profile a]\nregion = eu-central-1\n\n[b]\n${plain}`, KEYS],
    ['is an AWS console CSV export', `\uFEFFAccess key ID,Secret access key\r\n${ID},${SECRET}\r\n`, KEYS],
    [
      'is a CSV file with extra columns',
      `User name,Password,Access key ID,Secret access key,Console login link\nshop,,${ID},${SECRET},`,
      KEYS,
    ],
    [
      'is a CSV with quoted commas',
      `User name,Password,Access key ID,Secret access key\n"Doe, J","a,""b",${ID},${SECRET}`,
      KEYS,
    ],
    [
      'is a CSV with tabs and an empty cell',
      `User\tPassword\tAccess key ID\tSecret access key\nshop\t\t${ID}\t${SECRET}`,
      KEYS,
    ],
    [
      'has a new key appended',
      `export AWS_ACCESS_KEY_ID=old\nexport AWS_SECRET_ACCESS_KEY=old\nexport AWS_ACCESS_KEY_ID=${ID}\nexport AWS_SECRET_ACCESS_KEY=${SECRET}\n`,
      KEYS,
    ],
    [
      'exports its variables after it has assigned them',
      `AWS_ACCESS_KEY_ID=${ID}\nAWS_SECRET_ACCESS_KEY=${SECRET}\nexport AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY\n`,
      KEYS,
    ],
    [
      'is JSON with a null session token',
      JSON.stringify({ AccessKeyId: ID, SecretAccessKey: SECRET, SessionToken: null }),
      KEYS,
    ],
    ['unsets an earlier session token', `AWS_SESSION_TOKEN=old\n${plain}unset AWS_SESSION_TOKEN\n`, KEYS],
    ['is a CSV with semicolons', `sep=;\n"Access key ID";"Secret access key"\n"${ID}";"${SECRET}"\n`, KEYS],
    [
      'is the output of `aws iam create-access-key`',
      JSON.stringify({ AccessKey: { UserName: 'shop', AccessKeyId: ID, SecretAccessKey: SECRET } }),
      KEYS,
    ],
    [
      'is the output of `aws configure export-credentials`',
      JSON.stringify({ Version: 1, AccessKeyId: ID, SecretAccessKey: SECRET, SessionToken: TOKEN }),
      WITH_TOKEN,
    ],
    [
      'uses PowerShell syntax',
      `$Env:AWS_ACCESS_KEY_ID="${ID}"\n$Env:AWS_SECRET_ACCESS_KEY="${SECRET}"\n`,
      KEYS,
    ],
    ['uses cmd.exe syntax', `set AWS_ACCESS_KEY_ID=${ID}\r\nset AWS_SECRET_ACCESS_KEY=${SECRET}\r\n`, KEYS],
    ['uses fish syntax', `set -gx AWS_ACCESS_KEY_ID ${ID}\nset -gx AWS_SECRET_ACCESS_KEY ${SECRET}\n`, KEYS],
    [
      'has special characters in the secret key',
      'aws_access_key_id = shop\naws_secret_access_key = a;b#c,d"e\n',
      { id: 'shop', secret: 'a;b#c,d"e', sessionToken: null },
    ],
  ])('finds the access key and secret key in a file that %s', (_, text, keys) => {
    const path = file(text)
    expect(readS3Keys(path)).toEqual(keys)
    expect(s3KeysWarning(path)).toBeNull()
  })
})

describe('loading S3 credentials', () => {
  it.each([
    ['lacks the secret key', `aws_access_key_id = ${ID}\n`, /lacks aws_secret_access_key$/],
    [
      'is a CSV with an unclosed quote',
      `Access key ID,Secret access key\n${ID},"${SECRET}`,
      /lacks aws_\w+ and \w+$/,
    ],
    ['is empty', '', /lacks aws_access_key_id and aws_secret_access_key$/],
    [
      'has a space in the key ID',
      'aws_access_key_id = two words\naws_secret_access_key = x',
      /lacks aws_access_key_id$/,
    ],
    [
      'configures SSO instead of keys',
      '[default]\nsso_session = shop\nsso_role_name = admin\n',
      /configures SSO, .* needs a static access key/,
    ],
    ['is not valid text', Buffer.from([0xc3, 0x28, 0x0a]), /is not a text file/],
  ])('fails with an error that names the cause if the file %s', (_, text, cause) => {
    const path = file(text)
    expect(() => readS3Keys(path)).toThrow(cause)
    expect(() => s3KeysWarning(path)).toThrow(cause)
  })

  it('fails with an error that names the cause if the path is missing or is not a regular file', () => {
    expect(() => readS3Keys('/nowhere/keys')).toThrow(/cannot be read: ENOENT/)
    expect(() => readS3Keys('/dev')).toThrow(/not an S3 credentials file/)
  })
})

it('an S3 credentials file causes a warning if it has several profiles or lacks a required session token', () => {
  const several = file(`[work]\n${plain}[home]\n${plain}`)
  expect(s3KeysWarning(several)).toMatch(/keys of 2 profiles, and muster uses the first: work$/)
  expect(s3KeysWarning(file(plain.replace('AKIA', 'ASIA')))).toMatch(/aws_session_token, which is missing/)
})

it('a command uses the named profile or [default] wherever it stands, and refuses to guess among others', () => {
  const text = `[backup]\n${plain}[default]\n${plain.replace(ID, 'admin')}[sso]\nsso_session = shop`
  const idOf = (profile: string): string => parseS3Keys(text, 'keys', profile).keys.id
  expect(['backup', 'default'].map(idOf)).toEqual([ID, 'admin'])
  expect(() => idOf('bakup')).toThrow('lacks the profile bakup')
  expect(() => idOf('sso')).toThrow('configures SSO')
  expect(parseS3Keys(plain, 'keys', 'sso')).toEqual({ keys: KEYS, profile: null, warning: null })
})

it('the error for a truncated JSON credentials file does not quote the secret', () => {
  expect(() => parseS3Keys(`{"SecretAccessKey": "${SECRET}`, 'keys.json')).toThrow(
    /^keys.json lacks aws_access_key_id and aws_secret_access_key$/,
  )
})
