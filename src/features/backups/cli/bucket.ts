/** Implements `muster snapshot bucket`, and gives fleet folders the same functions. */
import type { Command } from 'commander'
import {
  type CommandOptions,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson, withSocket } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { bucketUrlError, regionOf } from '../../../config/local/backup-keys.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { parseKeys, type S3Keys } from '../../../host/base/s3/s3-keys.ts'
import {
  CHANGE_HELP,
  changeSetting,
  compareSetting,
  type SettingDifference,
} from '../../sealed-settings/cli/change.ts'
import { readSecretFile } from '../../sealed-settings/cli/secret-file.ts'
import { SHOW_HELP, showSetting } from '../../sealed-settings/cli/show.ts'
import type { Bucket } from '../api.ts'

export type { Bucket }

interface GivenBucket {
  readonly url: string
  readonly region?: string | undefined
  /** The path of the credentials file. Without it, the credentials come from the environment. */
  readonly credentials?: string | undefined
}

const SET_HELP = `
A server first writes, lists, reads and deletes a test object. If that fails, the previous setting stays. Nothing
restarts, and nothing is deleted in a previous bucket. Only servers receive the credentials.

The credentials file has the lines \`aws_access_key_id = …\` and \`aws_secret_access_key = …\`. The files that AWS' tools
write also work, and so do files encrypted with SOPS.
${CHANGE_HELP}

Examples:
  muster snapshot bucket set https://s3.eu-central-1.amazonaws.com/backups/shop-12 --credentials s3-keys
  muster --cluster shop-12 snapshot bucket set https://s3.example.com/backups/shop-12 --region eu-1 --yes`

export function addSnapshotBucket(snapshot: Command, context: Context): void {
  const bucket = snapshot
    .command('bucket')
    .usage('<command> [options]')
    .helpCommand(false)
    .summary('set the S3 bucket for off-site backups')
    .description('Manages the S3 bucket to which the cluster copies its datastore and volume backups.')
  withYesOption(withCommandOptions(bucket.command('set')))
    .argument('<url>', 'https://HOST/BUCKET/PREFIX, with a separate prefix for each cluster')
    .summary('test a bucket, and use it for the whole cluster')
    .description('Sets or changes the cluster’s bucket and its credentials.')
    .option(
      '--credentials <file>',
      'the credentials file, or - for standard input (default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY)',
    )
    .option('--region <name>', 'the bucket’s region (default: the region in an AWS URL, else us-east-1)')
    .addHelpText('after', SET_HELP)
    .action(async (url: string, options: CommandOptions & Omit<GivenBucket, 'url'>) => {
      const value = await readBucket({ ...options, url }, context)
      await changeSetting({ name: 'bucket', value }, options, context)
    })
  withSocket(withJson(bucket.command('show')))
    .summary('show the bucket that each server uses')
    .description(
      'Shows the cluster’s bucket, and whether a server uses it or the one in its own configuration.',
    )
    .addHelpText('after', SHOW_HELP)
    .action((options: CommandOptions) => showSetting('bucket', options, context))
  withYesOption(withCommandOptions(bucket.command('remove')))
    .summary('stop copying backups to the bucket')
    .description(
      'Removes the cluster’s bucket and its credentials from all servers. The backups in the bucket remain.',
    )
    .addHelpText('after', CHANGE_HELP)
    .action((options: CommandOptions) => changeSetting({ name: 'bucket', value: null }, options, context))
}

export async function readBucket(
  { url, region, credentials }: GivenBucket,
  context: Context,
): Promise<Bucket> {
  const error = bucketUrlError(url)
  // The URL is not quoted, because a wrong one may contain credentials.
  if (error !== null)
    throw new UsageError(
      `the bucket’s URL ${error}`,
      'write a URL such as https://s3.eu-central-1.amazonaws.com/backups/shop-12',
    )
  const keys = credentials === undefined ? keysInEnvironment(context) : await keysInFile(credentials, context)
  return { url: url.replace(/\/+$/, ''), region: region ?? regionOf(url), keys }
}

export const compareBucket = (
  value: Bucket | null,
  options: CommandOptions,
  context: Context,
): Promise<SettingDifference | null> => compareSetting({ name: 'bucket', value }, options, context)

function keysInEnvironment({ io: { env } }: Context): S3Keys {
  const [id, secret] = [env.AWS_ACCESS_KEY_ID?.trim(), env.AWS_SECRET_ACCESS_KEY?.trim()]
  if (id && secret) return { id, secret, sessionToken: env.AWS_SESSION_TOKEN?.trim() || null }
  throw new UsageError(
    `the bucket has no credentials: no file is given, and ${id ? 'AWS_SECRET_ACCESS_KEY' : 'AWS_ACCESS_KEY_ID'} is not set`,
    'name a credentials file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. sudo does not pass these variables on',
  )
}

async function keysInFile(file: string, context: Context): Promise<S3Keys> {
  const { label, text } = await readSecretFile(file, 'the bucket’s credentials', context)
  try {
    const { keys, warning } = parseKeys(text, label)
    if (warning !== null) context.printNote(`warning: ${warning}`)
    return keys
  } catch (error) {
    throw new UsageError(
      errorText(error),
      'write the lines aws_access_key_id = … and aws_secret_access_key = …',
    )
  }
}
