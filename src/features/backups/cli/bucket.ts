/** Implements `muster snapshot bucket`, and gives fleet folders the same functions. */
import type { Command } from 'commander'
import {
  type CommandOptions,
  withCommandOptions,
  withYesOption,
} from '../../../cli/framework/cluster-command.ts'
import { type Context, withJson, withSocket } from '../../../cli/framework/context.ts'
import { CliError, UsageError } from '../../../cli/framework/errors.ts'
import { bucketUrlError, defaultBucketRegion } from '../../../config/local/backup-keys.ts'
import { errorText } from '../../../core/base/error-text.ts'
import { formatKeyIdSuffix, isTemporaryKey, parseS3Keys } from '../../../host/base/s3/s3-keys.ts'
import { changeSetting, type DesiredSetting, SETTING_CHANGE_HELP } from '../../sealed-settings/cli/change.ts'
import { readSecretFile } from '../../sealed-settings/cli/secret-file.ts'
import { SETTING_SHOW_HELP, showSetting } from '../../sealed-settings/cli/show.ts'
import type { Bucket } from '../api.ts'

export interface SourcedBucket extends Bucket {
  /** The file, profile or variable from which the credentials were read. */
  readonly source: string
}

export interface TemporaryOption {
  readonly allowTemporaryCredentials?: true
}

export const withTemporaryOption = (command: Command): Command =>
  command.option('--allow-temporary-credentials', 'let S3 credentials that expire replace permanent ones')

interface BucketArguments {
  readonly url: string
  readonly region?: string | undefined
  /** The path of the credentials file. Without it, the credentials come from the environment. */
  readonly credentials?: string | undefined
}

const SET_HELP = `
A server first writes, lists, reads and deletes a test object. If that fails, the previous setting stays. Nothing
restarts, and nothing is deleted in a previous bucket. Only servers receive the credentials.

The credentials file has the lines \`aws_access_key_id = …\` and \`aws_secret_access_key = …\`. The files that AWS' tools
write also work, and so do files encrypted with SOPS. $AWS_PROFILE selects one of the file's profiles.
${SETTING_CHANGE_HELP}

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

  withTemporaryOption(withYesOption(withCommandOptions(bucket.command('set'))))
    .argument('<url>', 'https://HOST/BUCKET/PREFIX, with a separate prefix for each cluster')
    .summary('test a bucket, and use it for the whole cluster')
    .description('Sets or changes the cluster’s bucket and its credentials.')
    .option(
      '--credentials <file>',
      'the credentials file, or - for standard input (default: $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY)',
    )
    .option('--region <name>', 'the bucket’s region (default: the region in an AWS URL, else us-east-1)')
    .addHelpText('after', SET_HELP)
    .action(async (url: string, options: CommandOptions & TemporaryOption & Omit<BucketArguments, 'url'>) => {
      const value = await readBucket({ ...options, url }, context)
      await changeSetting(desiredBucketSetting(value, options), options, context)
    })

  withSocket(withJson(bucket.command('show')))
    .summary('show the bucket that each server uses')
    .description(
      'Shows the cluster’s bucket, and whether a server uses it or the one in its own configuration.',
    )
    .addHelpText('after', SETTING_SHOW_HELP)
    .action((options: CommandOptions) => showSetting('bucket', options, context))

  withYesOption(withCommandOptions(bucket.command('remove')))
    .summary('stop copying backups to the bucket')
    .description(
      'Removes the cluster’s bucket and its credentials from all servers. The backups in the bucket remain.',
    )
    .addHelpText('after', SETTING_CHANGE_HELP)
    .action((options: CommandOptions) => changeSetting({ name: 'bucket', value: null }, options, context))
}

export async function readBucket(
  { url, region, credentials }: BucketArguments,
  context: Context,
): Promise<SourcedBucket> {
  const error = bucketUrlError(url)
  // The URL is not quoted, because a wrong one may contain credentials.
  if (error !== null) {
    throw new UsageError(
      `the bucket’s URL ${error}`,
      'write a URL such as https://s3.eu-central-1.amazonaws.com/backups/shop-12',
    )
  }

  const { keys, source } =
    credentials === undefined ? keysInEnvironment(context) : await keysInFile(credentials, context)
  if (isTemporaryKey(keys)) {
    context.printNote(
      `warning: the credentials in ${source} are temporary, and off-site backups stop when they expire`,
    )
  }

  return { url: url.replace(/\/+$/, ''), region: region ?? defaultBucketRegion(url), keys, source }
}

export function desiredBucketSetting(bucket: SourcedBucket | null, options: TemporaryOption): DesiredSetting {
  if (bucket === null) return { name: 'bucket', value: null }
  const { source, ...value } = bucket

  return {
    name: 'bucket',
    value,
    origin: `the key ${formatKeyIdSuffix(value.keys)} comes from ${source}`,
    guard(previous) {
      const isPermanent = previous !== null && previous.credentials !== 'temporary'
      if (isPermanent && isTemporaryKey(value.keys) && !options.allowTemporaryCredentials) {
        throw new CliError(
          'MUSTER_E_REFUSED',
          `the temporary credentials in ${source} would replace the bucket’s key`,
          'name a file with a permanent key, or add --allow-temporary-credentials',
        )
      }
    },
  }
}

type SourcedKeys = Pick<SourcedBucket, 'keys' | 'source'>

function keysInEnvironment({ io: { env } }: Context): SourcedKeys {
  const id = env.AWS_ACCESS_KEY_ID?.trim()
  const secret = env.AWS_SECRET_ACCESS_KEY?.trim()
  const sessionToken = env.AWS_SESSION_TOKEN?.trim() || null
  if (id && secret) {
    return { keys: { id, secret, sessionToken }, source: 'the environment (AWS_ACCESS_KEY_ID)' }
  }

  throw new UsageError(
    `the bucket has no credentials: no file is given, and ${id ? 'AWS_SECRET_ACCESS_KEY' : 'AWS_ACCESS_KEY_ID'} is not set`,
    'name a credentials file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. sudo does not pass these variables on',
  )
}

async function keysInFile(file: string, context: Context): Promise<SourcedKeys> {
  const { label, text } = await readSecretFile(file, 'the bucket’s credentials', context)
  try {
    const { AWS_PROFILE, AWS_DEFAULT_PROFILE } = context.io.env
    const { keys, profile, warning } = parseS3Keys(
      text,
      label,
      AWS_PROFILE || AWS_DEFAULT_PROFILE || 'default',
    )
    if (warning !== null) context.printNote(`warning: ${warning}`)
    return { keys, source: profile === null ? label : `the profile ${profile} of ${label}` }
  } catch (error) {
    throw new UsageError(
      errorText(error),
      'write the lines aws_access_key_id = … and aws_secret_access_key = …, or set AWS_PROFILE to a profile that has them',
    )
  }
}
