/** Implements `muster user-data`, which generates cloud-init user data. */

import type { Command } from 'commander'
import { ConfigError, type ConfigIssue, NO_LOCATION } from '../config/config-error.ts'
import { fileNameFromUrl, readChecksum } from '../config/reading/checksums.ts'
import { makeUserData } from '../config/user-data/user-data.ts'
import { type Context, type JsonOption, withJson } from './framework/context.ts'
import { UsageError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { parseDuration } from './terminal/duration.ts'

interface UserDataOptions extends JsonOption {
  readonly url: string
  readonly checksum: string
  readonly retryFor?: string
  readonly allowMetadata?: true
}

const HELP = `
The output is the same for every machine, and contains the network token. If the file is a cloud-config, its other keys
and its placeholders stay as they are, and muster's entries go first in \`write_files\`. A machine retries the
installation in the background until it succeeds, also after a reboot. The command itself downloads nothing.

Clouds serve the user data from their metadata service, so each machine blocks that service for its pods. Pods that get
cloud credentials there need --allow-metadata.

Exit codes: 0 the user data was printed, 2 usage or configuration error. JSON output: {"userData"}.

Examples:
  muster user-data my-cluster.yaml --url https://files.example/muster.deb --checksum SHA256SUMS >user-data.yaml`

export function addUserData(program: Command, context: Context): void {
  withJson(program.command('user-data'))
    .helpGroup(HELP_GROUPS.setup)
    .summary('print cloud-init user data for a stock cloud image')
    .description(
      'Prints cloud-init user data that installs, configures and starts muster on a stock Debian or Ubuntu cloud image.',
    )
    .argument('<file>', 'a configuration file or cloud-config with a `muster:` block')
    .requiredOption('--url <url>', 'where the machines download the Debian package of muster')
    .requiredOption('--checksum <sha256>', 'SHA-256 of the package, or a file with the output of sha256sum')
    .option(
      '--retry-for <duration>',
      'how long cloud-init waits for the installation before it reports an error and runs your commands (default: one attempt)',
    )
    .option('--allow-metadata', 'let pods reach the cloud’s metadata service, where they can read the token')
    .addHelpText('after', HELP)
    .action((file: string, options: UserDataOptions) => printUserData(file, options, context))
}

function parsePackageUrl(text: string): string {
  const url = URL.parse(text)
  if (url !== null && ['http:', 'https:'].includes(url.protocol)) return url.href
  throw new UsageError(
    '--url is not an HTTP or HTTPS URL',
    'host the muster package on a web server that the machines can reach, and pass the package’s URL',
  )
}

function printUserData(file: string, options: UserDataOptions, context: Context): void {
  const url = parsePackageUrl(options.url)
  const retrySeconds = options.retryFor === undefined ? 0 : Math.ceil(parseDuration(options.retryFor) / 1_000)

  const errors: ConfigIssue[] = []
  const sha256 = readChecksum(
    options.checksum,
    fileNameFromUrl(url),
    { ...NO_LOCATION, key: '--checksum' },
    errors,
  )
  if (sha256 === null) throw new ConfigError(errors)

  const allowsMetadata = options.allowMetadata === true
  const { text, notes } = makeUserData(file, { url, sha256, retrySeconds, allowsMetadata })
  context.printSecret(options.json ? { userData: text } : text)
  for (const note of notes) context.printNote(note)
}
