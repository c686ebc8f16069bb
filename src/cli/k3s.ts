/** Implements `muster k3s upgrade` and `muster k0s upgrade`. */

import { resolve } from 'node:path'
import type { Command as CliCommand } from 'commander'
import { applyEdits, type SettingEdit } from '../config/cluster/cluster-edits.ts'
import type { ClusterSettings, KubernetesKind } from '../core/base/settings.ts'
import { k3sVersion } from '../core/kubernetes/settings.ts'
import type { StatusDocument } from '../core/status/status.ts'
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
  const running = versionEverywhere(settings, await client.status())
  const change = async (wanted: ClusterSettings, prepare?: () => Promise<void>): Promise<void> => {
    const unchanged =
      running === null
        ? `${kind} ${settings.k3s?.version} is already being rolled out: see \`muster rollout status\``
        : `${settings.k3s?.version == null ? 'this machine runs' : 'the machines run'} ${kind} ${running} already: nothing to change`
    await changeSettings(settings, wanted, options, context, { unchanged, ...(prepare && { prepare }) })
    const isSent = wanted.k3s?.version !== settings.k3s?.version && options.dryRun !== true
    if (isSent && options.json !== true) context.printNote(binaryText(kind).replace('\n', ' '))
  }
  if (words.length === 1 && k3sVersion(first) !== null) {
    if (first === running) return await change(settings)
    const edits: SettingEdit[] = [{ kind: 'set', key: 'distribution.version', value: first }]
    const release = await downloadsOfRelease(settings, edits, context)
    if (release.note !== null && kind === 'k0s')
      throw new UsageError(
        `the download URL of ${first} is unknown, because ${kind} was installed as a file on each machine`,
        `pass the binary of that release as a file: \`muster ${kind} upgrade ./${kind}\``,
      )
    if (release.note !== null && options.json !== true) context.printNote(release.note)
    return await change(applyEdits(settings, [...edits, ...release.edits]).settings)
  }
  if (context.cluster() !== null)
    throw new UsageError(
      `${first} is a file on this computer, and the machines of ${context.cluster()} cannot download it`,
      `copy the file to a server, and run the command there`,
    )
  const programs = await Promise.all(words.map((word) => inspectedBinary(kind, word)))
  const version = programs.map((program) => program.version).find((found) => found !== null)
  if (version === undefined || version === null)
    throw new UsageError(
      'cannot detect the version, because none of the specified binaries can run on this machine',
      'also pass the binary for this machine’s architecture',
    )
  const artefacts = settings.k3s?.artefacts ?? []
  const isNamed = ({ arch, sha256 }: ProgramFile): boolean =>
    artefacts.some((named) => named.arch === arch && named.sha256 === sha256)
  if (version === running && (artefacts.length === 0 || programs.every(isNamed)))
    return await change(settings)
  const missing = artefacts.find(({ arch }) => programs.every((program) => program.arch !== arch))
  if (missing !== undefined)
    throw new UsageError(
      `the cluster has machines with ${missing.arch}, and none of these files is built for that architecture`,
      `add a binary for that architecture: \`muster ${kind} upgrade ./${kind} ./${kind}-${missing.arch}\``,
    )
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

/**
 * Returns the Kubernetes version that the whole cluster runs. Returns null if machines may run different versions:
 * during a Kubernetes rollout, or if the reported version differs from the configured version.
 */
function versionEverywhere(
  { k3s }: ClusterSettings,
  { distribution, rollout }: StatusDocument,
): string | null {
  const isUnderWay = rollout?.kind === 'distribution' && rollout.state !== 'done'
  const { version } = distribution
  return isUnderWay || (k3s?.version ?? version) !== version ? null : version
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
