/** Implements `muster k3s upgrade` and `muster k0s upgrade`. */

import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Command as CliCommand } from 'commander'
import { applyEdits, type SettingEdit } from '../config/cluster/cluster-edits.ts'
import type { ClusterSettings, KubernetesKind } from '../core/base/settings.ts'
import { needsRollout, parseK3sVersion } from '../core/kubernetes/settings.ts'
import { type StatusDocument, type StatusRollout, settingsRolloutOf } from '../core/status/status.ts'
import type { DaemonClient } from '../host/api/client.ts'
import { type BinaryFile, inspectBinaryFile } from '../host/distribution/kubernetes/binary/inspect.ts'
import {
  type ChangeOptions,
  changeSettings,
  withChangeOptions,
  withDowngradeOption,
} from './config/change-settings.ts'
import { deriveDownloadEdits } from './config/release-downloads.ts'
import { COMMAND_HELP } from './framework/cluster-command.ts'
import type { Context } from './framework/context.ts'
import { CliError, UsageError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { retryIfOutdated } from './framework/outdated.ts'
import { sanitizeText } from './terminal/sanitize.ts'

const binaryLocationText = (kind: KubernetesKind): string =>
  `Each machine then runs the new binary as /var/lib/muster/${kind}/bin/${kind}. A preinstalled binary, such as\n/usr/local/bin/${kind}, is left unchanged. Set distribution.bin_dir to use another directory.`

const upgradeHelp = (kind: KubernetesKind): string => `${COMMAND_HELP}
The upgrade first backs up the datastore, as before-change-TIME in \`muster snapshot list\`, and halts if that fails. It then
upgrades the servers one at a time, followed by the agents. The rollout halts at the first failure.

A file must be on this machine, which distributes it to the others. If the cluster has several architectures, pass one
file for each, including this machine's. ${kind === 'k3s' ? 'Given a version, machines download that release.' : 'A version is enough if distribution.download is set.'}

${binaryLocationText(kind)}
A downgrade requires --allow-downgrade. Downgrades to an older minor version are rejected.

Examples:
  muster ${kind} upgrade ./${kind}
  muster ${kind} upgrade ./${kind} ./${kind}-arm64
  muster ${kind} upgrade ${kind === 'k3s' ? 'v1.36.6+k3s1' : 'v1.36.3+k0s.0'}`

const addGroup = (kind: KubernetesKind) => (program: CliCommand, context: Context) => {
  const group = program
    .command(kind)
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.upgrades)
    .summary(`upgrade ${kind} on all machines`)
    .description(`Manages the version of ${kind} on all machines.`)
  withDowngradeOption(withChangeOptions(group.command('upgrade')))
    .argument('<file-or-version...>', 'the path of a binary on this machine, or a release version')
    .summary(`upgrade ${kind} on one machine at a time`)
    .description(`Installs another version of ${kind} on all machines, one after another.`)
    .addHelpText('after', upgradeHelp(kind))
    .action((args: string[], options: ChangeOptions) =>
      retryIfOutdated(context, () => upgrade(kind, args, options, context)),
    )
  return group
}

export const addK3s = addGroup('k3s')
export const addK0s = addGroup('k0s')

/** The command's options, and the state of the cluster when the command started. */
interface UpgradeRequest {
  readonly kind: KubernetesKind
  readonly client: DaemonClient
  readonly settings: ClusterSettings
  readonly status: StatusDocument
  readonly options: ChangeOptions
  readonly context: Context
}

async function upgrade(
  kind: KubernetesKind,
  args: readonly string[],
  options: ChangeOptions,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const { settings } = await client.settings()
  if (settings.distribution !== kind) throw wrongDistributionError(kind, settings)

  const [firstArg = ''] = args
  const request = { kind, client, settings, status: await client.status(), options, context }
  if (args.length === 1 && parseK3sVersion(firstArg) !== null) {
    return await upgradeToRelease(firstArg, request)
  }

  if (RELEASE_LIKE_PATTERN.test(firstArg) && !existsSync(firstArg)) {
    throw incompleteReleaseError(kind, firstArg)
  }
  if (context.cluster() !== null) {
    throw new UsageError(
      `${firstArg} is a file on this computer, and the machines of ${context.cluster()} cannot download it`,
      `copy the file to a server, and run the command there`,
    )
  }

  await upgradeFromFiles(args, request)
}

/** Upgrades to a release that the machines download. */
async function upgradeToRelease(version: string, request: UpgradeRequest): Promise<void> {
  const { kind, settings, status, options, context } = request
  if (version === clusterWideVersion(settings, status)) return await applySettings(settings, request)

  const edits: SettingEdit[] = [{ kind: 'set', key: 'distribution.version', value: version }]
  // Replace the files of a halted upgrade with the official release, which exists for every architecture.
  const isHalted = unfinishedRollout(status)?.state === 'halted'
  const isFromFiles = settings.k3s?.artefacts.every(({ url }) => url === null) === true
  const isPending = status.nodes.some(({ distributionVersion = version }) => distributionVersion !== version)
  if (kind === 'k3s' && isHalted && isFromFiles && isPending && version === settings.k3s?.version) {
    edits.push({ kind: 'unset', key: 'distribution.download' })
  }

  const downloadEdits = await deriveDownloadEdits(settings, edits, context)
  if (downloadEdits.note !== null && kind === 'k0s') {
    throw new UsageError(
      `the download URL of ${version} is unknown, because ${kind} was installed as a file on each machine`,
      `pass the binary of that release as a file: \`muster ${kind} upgrade ./${kind}\``,
    )
  }
  if (downloadEdits.note !== null && options.json !== true) context.printNote(downloadEdits.note)
  return await applySettings(applyEdits(settings, [...edits, ...downloadEdits.edits]).settings, request)
}

/** Upgrades to binaries on this machine, which the daemon distributes to the other machines. */
async function upgradeFromFiles(paths: readonly string[], request: UpgradeRequest): Promise<void> {
  const { kind, client, settings, status } = request
  const binaries = await Promise.all(paths.map((path) => inspectBinary(kind, path)))
  const version = binaries.map((binary) => binary.version).find((result) => result !== null)
  if (version === undefined || version === null) {
    throw new UsageError(
      'cannot detect the version, because none of the specified binaries can run on this machine',
      'also pass the binary for this machine’s architecture',
    )
  }

  const artefacts = settings.k3s?.artefacts ?? []

  const isConfigured = ({ arch, sha256 }: BinaryFile): boolean =>
    artefacts.some((artefact) => artefact.arch === arch && artefact.sha256 === sha256)

  const runningVersion = clusterWideVersion(settings, status)
  if (version === runningVersion && (artefacts.length === 0 || binaries.every(isConfigured))) {
    return await applySettings(settings, request)
  }

  const uncoveredArtefact = artefacts.find(({ arch }) => binaries.every((binary) => binary.arch !== arch))
  if (uncoveredArtefact !== undefined) {
    throw new UsageError(
      `the cluster has machines with ${uncoveredArtefact.arch}, and none of these files is built for that architecture`,
      `add a binary for that architecture: \`muster ${kind} upgrade ./${kind} ./${kind}-${uncoveredArtefact.arch}\``,
    )
  }

  const download = Object.fromEntries(binaries.map(({ arch, sha256 }) => [arch, { checksum: sha256 }]))
  const { settings: desired } = applyEdits(settings, [
    { kind: 'set', key: 'distribution.version', value: version },
    { kind: 'set', key: 'distribution.download', value: JSON.stringify(download) },
  ])

  const uploadBinaries = async (): Promise<void> => {
    for (const { path } of binaries) {
      const uploadResult = await client.takeFile({ path })
      if (!uploadResult.ok) throw new CliError('MUSTER_E_REFUSED', uploadResult.message, uploadResult.hint)
    }
  }

  await applySettings(desired, request, uploadBinaries)
}

/**
 * Confirms and sends the settings that start the upgrade.
 * @param prepare runs after the confirmation, and before the settings are sent
 */
async function applySettings(
  desired: ClusterSettings,
  { kind, settings, status, options, context }: UpgradeRequest,
  prepare?: () => Promise<void>,
): Promise<void> {
  const rollout = unfinishedRollout(status)
  const isStopped = rollout?.state === 'halted' || rollout?.state === 'paused'
  if (isStopped && !needsRollout(settings.k3s, desired.k3s)) {
    throw stoppedError(kind, settings, rollout)
  }

  const unchangedMessage = unchangedText(kind, settings, status)
  await changeSettings(settings, desired, options, context, {
    unchangedMessage,
    ...(prepare && { prepare }),
  })

  const isSent = desired.k3s?.version !== settings.k3s?.version && options.dryRun !== true
  if (isSent && options.json !== true) context.printNote(binaryLocationText(kind).replace('\n', ' '))
}

function unfinishedRollout(status: StatusDocument): StatusRollout | null {
  const rollout = settingsRolloutOf(status)
  return rollout?.state === 'done' ? null : rollout
}

/** Returns the Kubernetes version that the whole cluster runs, or null if some member may run another version. */
function clusterWideVersion({ k3s }: ClusterSettings, status: StatusDocument): string | null {
  const { version } = status.distribution
  if (unfinishedRollout(status) !== null) return null
  if (k3s?.version != null) return k3s.version === version ? version : null

  const members = status.nodes.filter(({ role }) => role !== 'pending')
  return members.every(({ distributionVersion }) => distributionVersion === version) ? version : null
}

function unchangedText(kind: KubernetesKind, settings: ClusterSettings, status: StatusDocument): string {
  const configuredVersion = settings.k3s?.version ?? null
  const rollout = unfinishedRollout(status)
  if (rollout !== null) {
    return `${kind} ${configuredVersion} is already being rolled out: see \`muster rollout status\``
  }

  const runningVersion = clusterWideVersion(settings, status)
  if (runningVersion === null) {
    return `the settings specify ${kind} ${configuredVersion} already: nothing to change`
  }
  return `the machines run ${kind} ${runningVersion} already: nothing to change`
}

const stoppedError = (
  kind: KubernetesKind,
  { k3s }: ClusterSettings,
  { state, reason }: StatusRollout,
): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    `the rollout of ${kind} ${k3s?.version} is ${state}${reason === null ? '' : `: ${sanitizeText(reason)}`}`,
    state === 'paused'
      ? 'continue it with `muster rollout resume`'
      : 'fix the error that `muster rollout status` shows, then run `muster rollout resume`',
  )

/** Matches what users type in place of a release name: a version without its suffix, or a release channel. */
const RELEASE_LIKE_PATTERN = /^(v?\d+\.\d+[^/]*|stable|latest|testing)$/i

function incompleteReleaseError(kind: KubernetesKind, arg: string): UsageError {
  const versionNumber = /\d+\.\d+\.\d+/.exec(arg)?.[0] ?? '1.36.3'
  const example = `v${versionNumber}+${kind === 'k3s' ? 'k3s1' : 'k0s.0'}`
  return new UsageError(
    `${JSON.stringify(arg)} is neither a file nor the full name of a ${kind} release`,
    `write the release name with its suffix, as in \`muster ${kind} upgrade ${example}\``,
  )
}

async function inspectBinary(kind: KubernetesKind, arg: string): Promise<BinaryFile> {
  const result = await inspectBinaryFile(kind, resolve(arg))
  if ('sha256' in result) return result
  throw new UsageError(result.message, result.hint)
}

function wrongDistributionError(kind: KubernetesKind, { distribution }: ClusterSettings): UsageError {
  if (distribution === 'none') {
    return new UsageError(`this cluster runs only the mesh, not ${kind}`, 'there is nothing to upgrade')
  }
  return new UsageError(
    `this cluster runs ${distribution}, not ${kind}`,
    distribution === 'etcd'
      ? 'docs/rollouts.md describes how to update etcd'
      : `use \`muster ${distribution} upgrade\``,
  )
}
