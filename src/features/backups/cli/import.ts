/** Implements `muster snapshot import`, which backs up a k3s cluster that muster does not manage. */

import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { join, resolve } from 'node:path'
import type { Command } from 'commander'
import { stringify } from 'yaml'
import {
  type ConfigOption,
  type Context,
  type JsonOption,
  withConfig,
  withJson,
} from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { sanitizeText } from '../../../cli/terminal/sanitize.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { configuredToken, tokenOfFile } from '../../../cli/token/read-token.ts'
import { parseK3sVersion } from '../../../core/kubernetes/settings.ts'
import { backUpExistingK3s, type ExistingBackup } from '../import/backup.ts'

interface Options extends ConfigOption, JsonOption {
  readonly dataDir: string
  readonly k3s?: string
  readonly tokenFile?: string
}

const HELP = `
Run this command as root on a server of the old cluster. It does not change that cluster's data. If k3s uses SQLite,
which is the default for a single server, first run \`systemctl stop k3s\`; the pods keep running. With etcd, k3s can
keep running. You need free space of three times the datastore's size in the output directory.

The backup contains all Kubernetes objects, such as Deployments and Secrets, but not the data in local-path volumes. It
is encrypted with the new network's token, from --token-file or this machine's configuration.

Exit codes: 0 success, 1 failure, 2 usage or configuration error. JSON output: {"file", "version", "keys",
"distribution", "files", "renamed"}. "distribution" contains the settings that the new cluster needs, or null if they
are unknown. "files" lists the files that those settings refer to, and "renamed" lists the nodes whose names will
change.

Examples:
  muster snapshot import
  muster snapshot import /mnt/usb/old.backup --token-file token`

export function addSnapshotImport(snapshot: Command, context: Context): void {
  withConfig(withJson(snapshot.command('import')))
    .argument('[file]', 'the file to write (default: ./k3s-HOST-TIME.backup)')
    .summary('back up an existing k3s cluster to migrate it to muster')
    .description(
      'Backs up a k3s cluster that muster does not manage, so that you can restore it in a new cluster.',
    )
    .option('--data-dir <directory>', 'the data directory of k3s', '/var/lib/rancher/k3s')
    .option('--k3s <file>', 'the k3s binary (default: search PATH and the standard locations)')
    .option('--token-file <file>', 'the token of the new network')
    .addHelpText('after', HELP)
    .action((file: string | undefined, options: Options) => importK3s(file, options, context))
}

async function importK3s(
  requestedFile: string | undefined,
  options: Options,
  context: Context,
): Promise<void> {
  const { io, printNote } = context
  const token =
    options.tokenFile === undefined
      ? configuredToken(options.config ?? [], context)
      : await tokenOfFile(options.tokenFile, context)

  const dataDirectory = resolve(options.dataDir)
  const startedAt = io.now()
  const node = hostname().slice(0, 63)
  const time = startedAt.toISOString().slice(0, 19).replaceAll(/[-:]/g, '').replace('T', '-')
  const name = `k3s-${node.toLowerCase().replaceAll(/[^a-z0-9-]/g, '-')}-${time}`
  const file = resolve(requestedFile ?? `${name}.backup`)
  if (existsSync(file)) throw new UsageError(`${file} already exists`, 'name another file')

  const backup = await backUpExistingK3s({
    file,
    name,
    node,
    at: startedAt,
    token,
    data: dataDirectory,
    binary: options.k3s === undefined ? null : resolve(options.k3s),
    onCopy: () => printNote('k3s is converting a copy of its data to etcd, which can take several minutes'),
  })

  const { version, keys, requiredSettings, files, renamedNodes: renamed } = backup
  if (options.json) context.printJson({ file, version, keys, distribution: requiredSettings, files, renamed })
  else context.print(nextSteps(file, join(dataDirectory, 'server'), backup))
}

/** Sanitizes a line but keeps its indentation, because users copy these lines into YAML files. */
const plainLine = (line: string): string => `${/^ */.exec(line)?.[0] ?? ''}${sanitizeText(line.trimStart())}`

/** The maximum number of renamed nodes that are listed by name. */
const RENAMED_NODES_MAX = 5

function renamedLines({ renamedNodes: renamed }: ExistingBackup): string[] {
  if (renamed.length === 0) return []
  const renames = renamed.slice(0, RENAMED_NODES_MAX).map(({ from, to }) => `${from} becomes ${to}`)
  const moreSuffix =
    renamed.length > RENAMED_NODES_MAX ? `, and ${renamed.length - RENAMED_NODES_MAX} more` : ''
  return [
    `5. muster names a node by the first part of its host name: ${renames.join(', ')}${moreSuffix}.`,
    '   Volumes on their disks (local-path) stay bound to the old name, and their pods are Pending until you bind them to',
    '   the new one: see docs/other-platforms.md.',
  ]
}

function fileLines({ files }: ExistingBackup, serverDirectory: string): string[] {
  if (files.length === 0) return []
  const isMoved = (path: string): boolean => path.startsWith(`${serverDirectory}/`)
  return [
    '   They name these paths, which every server needs before it starts:',
    '',
    ...files.map((path) => `     ${path}`),
    '',
    ...(files.some(isMoved)
      ? [
          `   Step 2 moves ${serverDirectory} away: copy the listed files that are in it to /etc/rancher/k3s, and update the arguments.`,
          '',
        ]
      : []),
  ]
}

function nextSteps(file: string, serverDirectory: string, backup: ExistingBackup): string {
  const { bytes, version, keys, requiredSettings, isComplete } = backup
  const minor = parseK3sVersion(version)?.minor ?? null
  const releases = minor === null ? version : `v1.${minor} or v1.${minor + 1}`
  const settings =
    requiredSettings === null || Object.keys(requiredSettings).length === 0
      ? null
      : { distribution: requiredSettings }

  const lines = [
    `${file}: ${sizeText(bytes)}, ${keys} keys, of k3s ${version}`,
    '',
    'The old cluster was not changed. To continue in a new one:',
    '',
    `1. Give its machines k3s ${releases}. Kubernetes cannot skip minor versions: upgrade later with \`muster k3s upgrade\`.`,
    ...(settings === null
      ? []
      : [
          '   Copy these settings of the old cluster into their configuration:',
          '',
          ...stringify({ muster: settings }, { lineWidth: 0 })
            .trimEnd()
            .split('\n')
            .map((line) => `     ${line}`),
          '',
        ]),
    ...fileLines(backup, serverDirectory),
    ...(isComplete
      ? []
      : [
          '   The old servers’ arguments are unknown: if they had --cluster-cidr and --service-cidr, set them there too.',
        ]),
    '2. On each machine of the old cluster that moves to the new one, stop k3s (on agents k3s-agent):',
    '',
    '     systemctl disable --now k3s; k3s-killall.sh',
    `     mv ${serverDirectory} ${serverDirectory}.old`,
    '',
    '3. Start muster on all machines: `systemctl enable --now muster`.',
    `4. Once \`muster status\` shows them ready, copy this file to a server and run \`muster snapshot restore ${file}\` there.`,
    ...renamedLines(backup),
  ]
  return lines.map(plainLine).join('\n')
}
