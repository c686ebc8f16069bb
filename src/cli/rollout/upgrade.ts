import { existsSync, readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { type Command as CliCommand, InvalidArgumentError } from 'commander'
import type { ZodError } from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import {
  DEFAULT_POLICY,
  imageOf,
  type OsRelease,
  policySchema,
  type RolloutPolicy,
  VERSION_MAX,
} from '../../core/plan/os.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { type ImageFile, openImageFile } from '../../tools/disk-images/image-file.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmSendPrint,
  sendCommand,
  withCommandOptions,
  withYesOption,
} from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { withConfig } from '../image/with-config.ts'
import { requireTerminalOrYes } from '../terminal/confirm.ts'
import { parseDuration } from '../terminal/duration.ts'
import { plain } from '../terminal/plain.ts'
import { configChanges, configChangesLines } from './config-changes.ts'
import { DOWNTIME_HELP } from './rollout-commands.ts'
import { sendFile } from './send-file.ts'

export interface UpgradeOptions extends CommandOptions {
  readonly named?: string
  readonly signature?: string[]
  readonly arch?: string[]
  readonly canary: number
  readonly maxUnavailable: number
  readonly healthDeadline: string
  readonly window?: string
  readonly acceptDowntime?: true
  readonly snapshot?: true
  readonly withConfig?: true
}

interface Options extends UpgradeOptions {
  readonly dryRun?: true
}

type Image = OsRelease['images'][number]

const HELP = `
IMAGE is one of these:

A file of this computer, also with --cluster: [ARCH=]PATH. That is the disk image of \`muster image build\`, of which only
the system is sent, with --with-config also the machine's keys of the cloud-config, and never the token;
an archive of \`docker save\`; or a file system with kernel and initrd in it. The last
two may be packed with gzip or zstd. It is sent to one machine, and the others get it from there. After a cut the command
goes on where it stopped, also if you run it again within a day.

A container image: docker://REGISTRY/NAME:TAG, or oci:…. The daemon's machine resolves the tag, makes a file system of it, and
gives that to all others; with --arch also for other architectures. os.registries in its configuration has logins and
mirrors. Instead of a registry it takes a path on that machine: an archive (ocifile:PATH), an OCI layout (ocidir:PATH[:TAG]),
a directory (dir:PATH) or a file (file:PATH).

A file system with kernel and initrd in it: [ARCH=]ADDRESS@sha256:DIGEST, such as
  https://files.example.org/os-v2.img@sha256:9f86d0…  or  arm64=https://…@sha256:60303a…
ARCH is amd64, arm64…; without it, the image is for every machine. It is downloaded once, and the machines get it from each
other.

An image of \`muster bundle load\` on the daemon's machine: bundle:NAME, as that command prints it.

A name for the system's own tool, which downloads it on each machine: ref:WORDS, such as
  ref:dup                          MicroOS, SLE Micro (or up, patch)
  ref:debian:stable/amd64          OSTree: REMOTE:BRANCH, or a fixed one with @COMMIT
  ref:fedora:fedora/41/x86_64/iot  rpm-ostree: also a version or a commit
  ref:pc-kernel=1234               Ubuntu Core: a snap and its revision
  ref:4081.2.0                     Flatcar, which from then on no longer updates itself
  ref:v0.21.5-k3s2r1               k3OS

If os.keys is set, images need signatures of minisign, made over the image's file; muster does not check cosign. For
containers that the system's own tool downloads (bootc, rpm-ostree…), sign the line with the digest:
  crane digest IMAGE >os.digest; minisign -S -m os.digest
For other containers muster makes the file system first, and says where that is, so that you can sign it.

Servers go one by one, each only while the others are a healthy majority, the leader last; then agents. A machine that is
not healthy within --health-deadline boots what it ran before, and the rollout halts.
${COMMAND_HELP}
--dry-run does everything but start the rollout: it sends the file or makes the image, and says what delays the upgrade,
or why it would be refused (exit code 1); with --json {"order": [{"name", "role", "runs", "canary"}], "target", "message"},
and with --with-config "config": [{"machines", "isKnown", "changes"}].

Examples:
  muster --cluster shop-12 upgrade shop-12.img --with-config
  muster upgrade https://files.example.org/os-v2.img@sha256:$SUM --named v2 --canary 1
  muster upgrade docker://registry.example.org/shop/os:v2 --arch amd64 arm64
  muster rollout status
  muster rollout rollback --why "the new kernel loses the NIC"`

export const MAX_UNAVAILABLE_HELP = 'agents that may be down at once'
export const DEADLINE_HELP = 'how long a machine may take from its boot until it is healthy'
export const SNAPSHOT_HELP =
  'first take a snapshot of the datastore: for images with another minor version of Kubernetes'
export const WINDOW_HELP = 'when machines may reboot, by their own clocks: 02:00-05:00'

export function addUpgrade(program: CliCommand, context: Context): void {
  withYesOption(withCommandOptions(program.command('upgrade')))
    .summary('boot another image on every machine, one after another')
    .description('Upgrades the operating system of all machines that boot from images.')
    .argument('<image...>', 'a file, [ARCH=]ADDRESS@sha256:DIGEST, docker://REGISTRY/NAME:TAG, or ref:WORDS')
    .option('--named <version>', 'a name for the version', parseVersionName)
    .option('--signature <file...>', 'minisign signatures, in the order of the images')
    .option('--arch <arch...>', 'architectures to make a container image for (default: this machine’s)')
    .option(
      '--canary <n>',
      'how many machines go first; then you check them, and resume',
      parseWholeNumber,
      DEFAULT_POLICY.canary,
    )
    .option('--max-unavailable <n>', MAX_UNAVAILABLE_HELP, parseWholeNumber, DEFAULT_POLICY.maxUnavailable)
    .option('--health-deadline <time>', DEADLINE_HELP, '10m')
    .option('--window <hours>', WINDOW_HELP)
    .option(
      '--with-config',
      'also bring accounts, keys, time, files, commands and network of the disk image’s cloud-config',
    )
    .option('--snapshot', SNAPSHOT_HELP)
    .option('--accept-downtime', DOWNTIME_HELP)
    .option(
      '--dry-run',
      'check the image, and show the order of machines and what prevents the upgrade, without starting it',
    )
    .addHelpText('after', HELP)
    .action((images: string[], options: Options) => upgrade(images, options, context))
}

export function parseWholeNumber(text: string): number {
  if (/^[0-9]{1,3}$/.test(text)) return Number(text)
  throw new InvalidArgumentError('give a whole number')
}

function parseVersionName(version: string): string {
  if (version.length > 0 && version.length <= VERSION_MAX) return version
  throw new InvalidArgumentError(`give a version of 1 to ${VERSION_MAX} characters`)
}

async function upgrade(words: readonly string[], options: Options, context: Context): Promise<void> {
  const { planned, config } = await withConfigs(await planUpgrade(words, options, context), options, context)
  const { order, policy } = planned
  if (options.dryRun !== true && options.yes !== true) requireTerminalOrYes(context.io)
  // Checked before the image is sent or made, which may take minutes.
  if (planned.target.images.length === 0) await dryRun(planned, options, context)
  const target = await resolveTarget(planned, options, context)
  const lines = upgradeOrderLines({ order, target })
  if (options.dryRun !== true)
    return await confirmSendPrint({ verb: 'upgrade', target, policy }, lines.join('\n'), options, context)
  const message = await dryRun({ ...planned, target }, options, context)
  if (options.json === true) context.printJson({ order, target, message, config })
  else context.print([...lines, plain(message)].join('\n'))
}

/** Says what changes, before anything is sent. */
async function withConfigs(planned: PlannedUpgrade, options: Options, context: Context) {
  if (options.withConfig !== true) return { planned }
  if (planned.files.length === 0)
    throw new UsageError(
      '--with-config goes with a disk image on this computer',
      'name the file that `muster image build` made',
    )
  const files = await Promise.all(
    planned.files.map(async (one) => ({ ...one, file: await withConfig(one.file) })),
  )
  const config = await configChanges(
    files.map(({ file }) => file),
    context.connect(options),
  )
  for (const line of configChangesLines(config)) context.remark(line)
  return { planned: { ...planned, files }, config }
}

interface FileToSend {
  readonly file: ImageFile
  readonly architectures: readonly string[]
  readonly signature: string | null
}

export interface PlannedUpgrade {
  readonly order: readonly UpgradeStep[]
  /** Without images if the daemon still has to make them. */
  readonly target: Pick<OsRelease, 'version' | 'images'>
  readonly policy: RolloutPolicy
  /** What the daemon makes the image from; null if machines can use the addresses directly. */
  readonly source: string | null
  readonly signature: string | null
  /** In place of a source. */
  readonly files: readonly FileToSend[]
}

export async function planUpgrade(
  words: readonly string[],
  options: UpgradeOptions,
  context: Context,
): Promise<PlannedUpgrade> {
  const signatures = (options.signature ?? []).map(readSignature)
  if (signatures.length > 0 && signatures.length !== words.length) {
    throw new UsageError(
      `${words.length} images and ${signatures.length} signatures were given`,
      'give one signature for each image, in their order',
    )
  }
  const policy = policyOf(options)
  const [first] = words
  const source = words.length === 1 && first !== undefined && needsDaemon(first) ? first : null
  const files = words.some(isPath) ? await filesToSend(words, signatures, options) : []
  const isGiven = source === null && files.length === 0
  if (source === null && files.length !== 1 && options.arch !== undefined)
    throw new UsageError('--arch goes with a container image', 'write ARCH= before each image')
  const images = isGiven ? words.map((word, i) => parseImage(word, signatures[i] ?? null)) : []
  const order = upgradeOrder(await context.connect(options).status(), policy)
  const target = { version: options.named ?? source ?? files[0]?.file.name ?? null, images }
  return { order, target, policy, source, signature: signatures[0] ?? null, files }
}

const ARCHITECTURE = /^([a-z0-9]{1,32})=/

/** A word that names no file is a mistyped path only if it looks like one. */
function isPath(word: string): boolean {
  const path = word.replace(ARCHITECTURE, '')
  if (needsDaemon(path) || /^(https?|file):/.test(path)) return false
  return existsSync(path) || /^\.{0,2}\/|\.(img|tar|gz|tgz|zst|raucb)$/.test(path)
}

async function filesToSend(
  words: readonly string[],
  signatures: readonly string[],
  { arch = [] }: UpgradeOptions,
): Promise<FileToSend[]> {
  const named = words.map((word) => ARCHITECTURE.exec(word)?.[1])
  if (
    words.length > 1 &&
    (!words.every(isPath) || named.includes(undefined) || new Set(named).size < words.length)
  )
    throw new UsageError(
      'several images must all be files or all be addresses, each for another architecture',
      'such as amd64=shop-12.img arm64=shop-12-arm64.img',
    )
  const files: FileToSend[] = []
  for (const [i, word] of words.entries()) {
    const file = await openImageFile(word.replace(ARCHITECTURE, ''))
    files.push({
      file,
      architectures: named[i] === undefined ? arch : [named[i]],
      signature: signatures[i] ?? null,
    })
  }
  return files
}

/** For the dry run of an image that is not made yet: the checks do not depend on it. */
const PLACEHOLDER_IMAGE: OsRelease = {
  version: null,
  images: [{ digest: 'to be made', arch: null, size: null, source: null, signature: null }],
}

/** @returns what delays or prevents the upgrade */
export async function dryRun(
  { order, target, policy }: PlannedUpgrade,
  options: UpgradeOptions,
  context: Context,
): Promise<string> {
  const planned = target.images.length === 0 ? PLACEHOLDER_IMAGE : target
  const asked = { verb: 'upgrade', target: planned, policy, dryRun: true } as const
  const { ok, message, hint } = await sendCommand(asked, options, context)
  if (ok) return message
  throw new CliError('MUSTER_E_REFUSED', message, hint ?? 'see `muster status`', { order, target })
}

/** The daemon first has to make an image of it, or resolve the name. */
const needsDaemon = (word: string): boolean =>
  /^(?:docker|oci|ocifile|ocidir|dir|ref|bundle):/.test(word) ||
  (word.startsWith('file:') && !word.includes('@sha256:'))

export async function resolveTarget(
  { target, source, signature, files }: PlannedUpgrade,
  options: UpgradeOptions,
  context: Context,
): Promise<OsRelease> {
  const client = context.connect(options)
  const made: OsRelease[] = []
  for (const { file, ...wanted } of files) {
    const sent = await sendFile(file, wanted.signature !== null, client, context)
    context.remark(
      file.form === 'container' ? 'making the image; a large one takes minutes' : 'checking the image',
    )
    const answer = await client.image({ ...wanted, source: sent })
    if (!answer.ok) {
      // The member knows the file only by its checksum.
      const message = answer.message.replace(/\S*\/content\/[0-9a-f]{64}/, () => file.name)
      throw new CliError('MUSTER_E_REFUSED', message, answer.hint)
    }
    made.push({ version: answer.version ?? basename(file.name).slice(0, VERSION_MAX), images: answer.images })
  }
  if (made[0] !== undefined)
    return { version: options.named ?? made[0].version, images: made.flatMap(({ images }) => images) }
  if (source === null) return target
  if (!source.startsWith('ref:'))
    context.remark(`resolving ${source} and making the image; a large one takes minutes`)
  const wanted = { source, architectures: options.arch ?? [], signature }
  const answer = await client.image(wanted)
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  return { version: options.named ?? answer.version, images: answer.images }
}

/** As k3s and k0s write their versions: v1.33.10+k3s1. */
const RELEASE = /^v?\d+\.\d+(\.\d+)?(\+k[03]s\S*)?$/

export function parseImage(word: string, signature: string | null): Image {
  const image = imageOf(word, signature)
  if (image !== null) return image
  if (RELEASE.test(word))
    throw new UsageError(
      `${JSON.stringify(word)} is a version of Kubernetes, not an image of an operating system`,
      'use `muster k3s upgrade VERSION` or `muster k0s upgrade VERSION`',
    )
  if (needsDaemon(word))
    throw new UsageError(
      `${JSON.stringify(word)} must be the only image`,
      'give it alone; --arch makes it for several architectures',
    )
  throw new UsageError(
    `${JSON.stringify(word)} is not an image`,
    'write the path of a file on this computer; docker://REGISTRY/NAME:TAG for a container image; [ARCH=]ADDRESS@sha256:DIGEST for a file elsewhere, with an http, https or file address and the digest that `sha256sum IMAGE` prints; or ref:WORDS for the system’s own tool',
  )
}

function readSignature(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const why = errorText(error)
    throw new UsageError(`the signature cannot be read: ${why}`, 'check the path')
  }
}

function policyOf(options: UpgradeOptions): RolloutPolicy {
  const policy = policySchema.safeParse({
    canary: options.canary,
    maxUnavailable: options.maxUnavailable,
    acceptDowntime: options.acceptDowntime === true,
    snapshot: options.snapshot === true,
    healthDeadlineMs: parseDuration(options.healthDeadline),
    window: options.window ?? null,
  })
  if (policy.success) return policy.data
  throw outOfRange(policy.error)
}

const FLAGS: Readonly<Record<string, string>> = {
  canary: '--canary',
  maxUnavailable: '--max-unavailable',
  healthDeadlineMs: '--health-deadline',
  window: '--window',
}

export function outOfRange({ issues: [issue] }: ZodError): UsageError {
  const key = String(issue?.path[0])
  return new UsageError(
    `${FLAGS[key] ?? key}: ${issue?.message ?? 'out of range'}`,
    'canaries are 0 to 64, unavailable agents 1 to 64, the deadline is 30s to 24h, hours such as 22:30-05:00',
  )
}

interface UpgradeStep {
  readonly name: string
  readonly role: 'server' | 'agent'
  /** Version or digest of the running image; null if the machine has none, or is silent. */
  readonly runs: string | null
  readonly canary: boolean
}

/**
 * Canaries (agents first), then servers with the leader last, then agents. Within each group, machines that
 * have the image go first, which is not known here.
 */
function upgradeOrder({ nodes, cluster }: StatusDocument, { canary }: RolloutPolicy): UpgradeStep[] {
  const members = nodes.flatMap(({ id, name, role, os }) =>
    role === 'pending' ? [] : [{ id, name, role, runs: os.version ?? os.digest }],
  )
  const agents = members.filter(({ role }) => role === 'agent')
  const servers = members
    .filter(({ role }) => role === 'server')
    .sort((a, b) => Number(a.id === cluster.leader) - Number(b.id === cluster.leader))
  const first = [...agents, ...servers].slice(0, canary)
  const rest = [...servers, ...agents].filter((member) => !first.includes(member))
  const step =
    (isCanary: boolean) =>
    ({ name, role, runs }: Omit<UpgradeStep, 'canary'>): UpgradeStep => ({
      name,
      role,
      runs,
      canary: isCanary,
    })
  return [...first.map(step(true)), ...rest.map(step(false))]
}

export function upgradeOrderLines({ order, target }: Pick<PlannedUpgrade, 'order' | 'target'>): string[] {
  const { version, images } = target
  const what = version ?? images[0]?.digest.slice(0, 12) ?? ''
  const lineOf = ({ name, role, runs }: UpgradeStep): string =>
    `  ${plain(`${name} (${role}): ${runs ?? 'unknown'} → ${what}`)}`
  const canaries = order.filter(({ canary }) => canary).map(lineOf)
  const others = order.filter(({ canary }) => !canary).map(lineOf)
  const head = `${plain(what)} goes to every machine that boots from images, in this order:`
  if (canaries.length === 0 || others.length === 0) return [head, ...canaries, ...others]
  return [head, ...canaries, 'then it waits for `muster rollout resume`, and continues:', ...others]
}
