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
import { plain } from '../../../cli/terminal/plain.ts'
import { sizeText } from '../../../cli/terminal/size.ts'
import { configuredToken, tokenOfFile } from '../../../cli/token/read-token.ts'
import { k3sVersion } from '../../../core/kubernetes/settings.ts'
import { backUpExisting, type ExistingBackup } from '../import/backup.ts'

interface Options extends ConfigOption, JsonOption {
  readonly dataDir: string
  readonly k3s?: string
  readonly tokenFile?: string
}

const HELP = `
Run it as root on a server of the old cluster, whose data it does not change. First stop a k3s with SQLite, which single
servers have: \`systemctl stop k3s\`. Its pods keep running. A k3s with etcd may run.

The backup is encrypted with the new network's token: that of --token-file, else of this machine's configuration. Beside
the file, it needs free disk space of three times the datastore.

It contains all objects of Kubernetes, such as Deployments and Secrets, but not the data of volumes on the machines' disks
(local-path).

Exit codes: 0 the file is written, 1 it failed, 2 wrong usage or configuration. With --json {"file", "version", "keys",
"distribution", "files", "renamed"}: what the new cluster needs in its configuration (null if that is unknown), the files
that these arguments name, and the nodes that will get another name.

Examples:
  muster snapshot import
  muster snapshot import /mnt/usb/old.backup --token-file token`

export function addSnapshotImport(snapshot: Command, context: Context): void {
  withConfig(withJson(snapshot.command('import')))
    .argument('[file]', 'a new file (default: k3s-HOST-TIME.backup, here)')
    .summary('back up an existing k3s, to move it into a cluster of muster')
    .description('Makes a backup of a k3s that muster did not start. A new cluster can restore it.')
    .option('--data-dir <directory>', 'the data directory of k3s', '/var/lib/rancher/k3s')
    .option('--k3s <file>', 'the binary of k3s (default: in PATH or a usual place)')
    .option('--token-file <file>', 'the token of the new network')
    .addHelpText('after', HELP)
    .action((file: string | undefined, options: Options) => importK3s(file, options, context))
}

async function importK3s(named: string | undefined, options: Options, context: Context): Promise<void> {
  const { io, remark } = context
  const token =
    options.tokenFile === undefined
      ? configuredToken(options.config ?? [], context)
      : await tokenOfFile(options.tokenFile, context)
  const data = resolve(options.dataDir)
  const at = io.now()
  const node = hostname().slice(0, 63)
  const time = at.toISOString().slice(0, 19).replaceAll(/[-:]/g, '').replace('T', '-')
  const name = `k3s-${node.toLowerCase().replaceAll(/[^a-z0-9-]/g, '-')}-${time}`
  const file = resolve(named ?? `${name}.backup`)
  if (existsSync(file)) throw new UsageError(`${file} already exists`, 'name another file')
  const made = await backUpExisting({
    file,
    name,
    node,
    at,
    token,
    data,
    program: options.k3s === undefined ? null : resolve(options.k3s),
    onCopy: () => remark('k3s converts a copy of its data to etcd, which may take some minutes'),
  })
  const { version, keys, needed, files, renamed } = made
  if (options.json) context.printJson({ file, version, keys, distribution: needed, files, renamed })
  else context.print(nextSteps(file, join(data, 'server'), made))
}

/** Keeps the indentation, because people copy these lines. */
const plainLine = (line: string): string => `${/^ */.exec(line)?.[0] ?? ''}${plain(line.trimStart())}`

/** With more, the rest is counted. */
const RENAMED_MAX = 5

function renamedLines({ renamed }: ExistingBackup): string[] {
  if (renamed.length === 0) return []
  const shown = renamed.slice(0, RENAMED_MAX).map(({ from, to }) => `${from} becomes ${to}`)
  const more = renamed.length > RENAMED_MAX ? `, and ${renamed.length - RENAMED_MAX} more` : ''
  return [
    `5. muster names a node by the first part of its host name: ${shown.join(', ')}${more}.`,
    '   Volumes on their disks (local-path) stay bound to the old name, and their pods are Pending until you bind them to',
    '   the new one: see docs/moving-from-k3s.md.',
  ]
}

function fileLines({ files }: ExistingBackup, server: string): string[] {
  if (files.length === 0) return []
  const isMoved = (path: string): boolean => path.startsWith(`${server}/`)
  return [
    '   They name these paths, which every server needs before it starts:',
    '',
    ...files.map((path) => `     ${path}`),
    '',
    ...(files.some(isMoved)
      ? [
          `   Step 2 moves ${server} away: copy those in it to /etc/rancher/k3s, and change their arguments.`,
          '',
        ]
      : []),
  ]
}

function nextSteps(file: string, server: string, made: ExistingBackup): string {
  const { bytes, version, keys, needed, isComplete } = made
  const minor = k3sVersion(version)?.minor ?? null
  const releases = minor === null ? version : `v1.${minor} or v1.${minor + 1}`
  const settings = needed === null || Object.keys(needed).length === 0 ? null : { distribution: needed }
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
    ...fileLines(made, server),
    ...(isComplete
      ? []
      : [
          '   No Node tells the old servers’ arguments: if they had --cluster-cidr and --service-cidr, set them there too.',
        ]),
    '2. On each machine of the old cluster that moves to the new one, stop k3s (on agents k3s-agent):',
    '',
    '     systemctl disable --now k3s; k3s-killall.sh',
    `     mv ${server} ${server}.old`,
    '',
    '3. Start muster on all machines: `systemctl enable --now muster`.',
    `4. Once \`muster status\` shows them ready, copy this file to a server and run \`muster snapshot restore ${file}\` there.`,
    ...renamedLines(made),
  ]
  return lines.map(plainLine).join('\n')
}
