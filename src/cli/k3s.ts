/** Implements `muster k3s upgrade` and `muster k0s upgrade`. */

import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Command as CliCommand } from 'commander'
import { applyEdits, type SettingEdit } from '../config/cluster/cluster-edits.ts'
import type { ClusterSettings, KubernetesKind } from '../core/base/settings.ts'
import { k3sVersion, needsRollout } from '../core/kubernetes/settings.ts'
import { type StatusDocument, type StatusRollout, settingsRolloutOf } from '../core/status/status.ts'
import { inspectProgram, type ProgramFile } from '../host/distribution/kubernetes/program/inspect.ts'
import {
  type ChangeOptions,
  changeSettings,
  withChangeOptions,
  withDowngradeOption,
} from './config/change-settings.ts'
import { downloadsOfRelease } from './config/release-downloads.ts'
import { COMMAND_HELP } from './framework/cluster-command.ts'
import type { Context } from './framework/context.ts'
import { CliError, UsageError } from './framework/errors.ts'
import { HELP_GROUPS } from './framework/help-groups.ts'
import { retryIfOutdated } from './framework/outdated.ts'
import { plain } from './terminal/plain.ts'

const binaryText = (kind: KubernetesKind): string =>
  `Each machine then runs the new binary as /var/lib/muster/${kind}/bin/${kind}. A preinstalled binary, such as\n/usr/local/bin/${kind}, is left unchanged. Set distribution.bin_dir to use another directory.`

const helpOf = (kind: KubernetesKind): string => `${COMMAND_HELP}
The upgrade first backs up the datastore, as before-change-TIME in \`muster snapshot list\`. It then
upgrades the servers one at a time, followed by the agents. The rollout halts at the first failure.

A file must be on this machine, which distributes it to the others. If the cluster has several architectures, pass one
file for each, including this machine's. ${kind === 'k3s' ? 'Given a version, machines download that release.' : 'A version is enough if distribution.download is set.'}

${binaryText(kind)}
A downgrade requires --allow-downgrade. Downgrades to an older minor version are rejected.

Examples:
  muster ${kind} upgrade ./${kind}
  muster ${kind} upgrade ./${kind} ./${kind}-arm64
  muster ${kind} upgrade ${kind === 'k3s' ? 'v1.36.5+k3s1' : 'v1.36.3+k0s.0'}`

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
    .addHelpText('after', helpOf(kind))
    .action((words: string[], options: ChangeOptions) =>
      retryIfOutdated(context, () => upgrade(kind, words, options, context)),
    )
  return group
}

export const addK3s = addGroup('k3s')
export const addK0s = addGroup('k0s')

async function upgrade(
  kind: KubernetesKind,
  words: readonly string[],
  options: ChangeOptions,
  context: Context,
): Promise<void> {
  const client = context.connect(options)
  const { settings } = await client.settings()
  if (settings.distribution !== kind) throw otherKind(kind, settings)
  const [first = ''] = words
  const status = await client.status()
  const running = versionEverywhere(settings, status)
  const rollout = unfinishedRollout(status)
  const isHalted = rollout?.state === 'halted'

  const change = async (wanted: ClusterSettings, prepare?: () => Promise<void>): Promise<void> => {
    if (isHalted && !needsRollout(settings.k3s, wanted.k3s)) throw haltedError(kind, settings, rollout)
    const unchanged = unchangedText(kind, settings, status)
    await changeSettings(settings, wanted, options, context, { unchanged, ...(prepare && { prepare }) })
    const isSent = wanted.k3s?.version !== settings.k3s?.version && options.dryRun !== true
    if (isSent && options.json !== true) context.printNote(binaryText(kind).replace('\n', ' '))
  }

  if (words.length === 1 && k3sVersion(first) !== null) {
    if (first === running) return await change(settings)
    const edits: SettingEdit[] = [{ kind: 'set', key: 'distribution.version', value: first }]
    // Replace the files of a halted upgrade with the official release, which exists for every architecture.
    const isFromFiles = settings.k3s?.artefacts.every(({ url }) => url === null) === true
    const isPending = status.nodes.some(({ distributionVersion = first }) => distributionVersion !== first)
    if (kind === 'k3s' && isHalted && isFromFiles && isPending && first === settings.k3s?.version) {
      edits.push({ kind: 'unset', key: 'distribution.download' })
    }
    const release = await downloadsOfRelease(settings, edits, context)
    if (release.note !== null && kind === 'k0s') {
      throw new UsageError(
        `the download URL of ${first} is unknown, because ${kind} was installed as a file on each machine`,
        `pass the binary of that release as a file: \`muster ${kind} upgrade ./${kind}\``,
      )
    }
    if (release.note !== null && options.json !== true) context.printNote(release.note)
    return await change(applyEdits(settings, [...edits, ...release.edits]).settings)
  }
  if (RELEASE_LIKE.test(first) && !existsSync(first)) throw incompleteRelease(kind, first)
  if (context.cluster() !== null) {
    throw new UsageError(
      `${first} is a file on this computer, and the machines of ${context.cluster()} cannot download it`,
      `copy the file to a server, and run the command there`,
    )
  }
  const programs = await Promise.all(words.map((word) => inspectedBinary(kind, word)))
  const version = programs.map((program) => program.version).find((found) => found !== null)
  if (version === undefined || version === null) {
    throw new UsageError(
      'cannot detect the version, because none of the specified binaries can run on this machine',
      'also pass the binary for this machine’s architecture',
    )
  }
  const artefacts = settings.k3s?.artefacts ?? []

  const isNamed = ({ arch, sha256 }: ProgramFile): boolean =>
    artefacts.some((named) => named.arch === arch && named.sha256 === sha256)

  if (version === running && (artefacts.length === 0 || programs.every(isNamed))) {
    return await change(settings)
  }
  const missing = artefacts.find(({ arch }) => programs.every((program) => program.arch !== arch))
  if (missing !== undefined) {
    throw new UsageError(
      `the cluster has machines with ${missing.arch}, and none of these files is built for that architecture`,
      `add a binary for that architecture: \`muster ${kind} upgrade ./${kind} ./${kind}-${missing.arch}\``,
    )
  }
  const download = Object.fromEntries(programs.map(({ arch, sha256 }) => [arch, { checksum: sha256 }]))
  const { settings: wanted } = applyEdits(settings, [
    { kind: 'set', key: 'distribution.version', value: version },
    { kind: 'set', key: 'distribution.download', value: JSON.stringify(download) },
  ])

  const prepare = async (): Promise<void> => {
    for (const { path } of programs) {
      const taken = await client.takeFile({ path })
      if (!taken.ok) throw new CliError('MUSTER_E_REFUSED', taken.message, taken.hint)
    }
  }

  await change(wanted, prepare)
}

function unfinishedRollout(status: StatusDocument): StatusRollout | null {
  const rollout = settingsRolloutOf(status)
  return rollout?.state === 'done' ? null : rollout
}

/** Whether the status has the members' versions, which a daemon with 0.8.0 or earlier does not report. */
const hasMemberVersions = ({ nodes }: StatusDocument): boolean =>
  nodes.some(({ distributionVersion }) => distributionVersion !== undefined)

/** Returns the Kubernetes version that the whole cluster runs, or null if some member may run another version. */
function versionEverywhere({ k3s }: ClusterSettings, status: StatusDocument): string | null {
  const { version } = status.distribution
  if (unfinishedRollout(status) !== null) return null
  if (k3s?.version != null) return k3s.version === version ? version : null
  if (!hasMemberVersions(status)) return version
  const members = status.nodes.filter(({ role }) => role !== 'pending')
  return members.every(({ distributionVersion }) => distributionVersion === version) ? version : null
}

function unchangedText(kind: KubernetesKind, settings: ClusterSettings, status: StatusDocument): string {
  const configured = settings.k3s?.version ?? null
  const rollout = unfinishedRollout(status)
  if (rollout?.state === 'paused') {
    return `the rollout of ${kind} ${configured} is paused: continue it with \`muster rollout resume\``
  }
  if (rollout !== null) {
    return `${kind} ${configured} is already being rolled out: see \`muster rollout status\``
  }

  const running = versionEverywhere(settings, status)
  if (running === null) return `the settings specify ${kind} ${configured} already: nothing to change`
  const who = configured === null && !hasMemberVersions(status) ? 'this machine runs' : 'the machines run'
  return `${who} ${kind} ${running} already: nothing to change`
}

const haltedError = (kind: KubernetesKind, { k3s }: ClusterSettings, { reason }: StatusRollout): CliError =>
  new CliError(
    'MUSTER_E_REFUSED',
    `the rollout of ${kind} ${k3s?.version} is halted${reason === null ? '' : `: ${plain(reason)}`}`,
    'fix the error that `muster rollout status` shows, then run `muster rollout resume`',
  )

/** Matches what users type in place of a release name: a version without its suffix, or a release channel. */
const RELEASE_LIKE = /^(v?\d+\.\d+[^/]*|stable|latest|testing)$/i

function incompleteRelease(kind: KubernetesKind, word: string): UsageError {
  const number = /\d+\.\d+\.\d+/.exec(word)?.[0] ?? '1.36.3'
  const example = `v${number}+${kind === 'k3s' ? 'k3s1' : 'k0s.0'}`
  return new UsageError(
    `${JSON.stringify(word)} is neither a file nor the full name of a ${kind} release`,
    `write the release name with its suffix, as in \`muster ${kind} upgrade ${example}\``,
  )
}

async function inspectedBinary(kind: KubernetesKind, word: string): Promise<ProgramFile> {
  const found = await inspectProgram(kind, resolve(word))
  if ('sha256' in found) return found
  throw new UsageError(found.message, found.hint)
}

const otherKind = (kind: KubernetesKind, { distribution }: ClusterSettings): UsageError =>
  new UsageError(
    `this cluster runs ${distribution === 'none' ? 'only the mesh' : distribution}, not ${kind}`,
    distribution === 'etcd'
      ? 'docs/upgrades.md describes how to update etcd'
      : distribution === 'none'
        ? 'there is nothing to upgrade'
        : `use \`muster ${distribution} upgrade\``,
  )
