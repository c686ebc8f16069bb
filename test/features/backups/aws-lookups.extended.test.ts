/** By default, the AWS SDK reads settings from environment variables and files. muster must prevent those lookups. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { testDirectory } from '../../directories.ts'
import { backupIn } from './fixtures.ts'
import { bucketAt } from './served-bucket.ts'

const SCRIPT = join(import.meta.dirname, 'observed-s3-client.ts')
/** These variables are not settings. They detect Lambda, and control a warning about old Node.js versions. */
const NO_SETTINGS = /^AWS_(LAMBDA_.*|EXECUTION_ENV|SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED)$/

it('the S3 client for backups ignores the AWS_* environment variables and the AWS configuration and credentials files', async () => {
  const home = testDirectory()
  const other = join(home, 'config')
  writeFileSync(other, '[default]\nregion = elsewhere\naws_access_key_id = a\naws_secret_access_key = b\n')
  const { port, keys } = await bucketAt()
  const { path } = await backupIn(testDirectory(), 'large', 1_000, 6 * 1024 ** 2)
  const env = {
    HOME: home,
    AWS_CONFIG_FILE: other,
    AWS_SHARED_CREDENTIALS_FILE: other,
    AWS_ACCESS_KEY_ID: 'elsewhere',
    AWS_SECRET_ACCESS_KEY: 'elsewhere',
    AWS_REGION: 'elsewhere',
    AWS_ENDPOINT_URL: 'http://elsewhere.invalid',
  }
  const { stdout } = await execa(process.execPath, [SCRIPT, `http://127.0.0.1:${port}/backups`, keys, path], {
    env,
  })
  const seen = JSON.parse(stdout)
  expect(seen).toMatchObject({ kept: 1, refusal: expect.stringContaining('keys cannot be read') })
  expect(seen.peers).toEqual([`127.0.0.1:${port}`])
  expect(seen.files).toContain(keys)
  expect(seen.files.filter((file: string) => file.startsWith(home) || file.includes('.aws'))).toEqual([])
  expect(seen.variables.filter((name: string) => !NO_SETTINGS.test(name))).toEqual([])
})
