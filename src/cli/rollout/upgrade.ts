/** Implements `muster upgrade`, which starts an operating system rollout. */

import { existsSync, readFileSync } from 'node:fs'
import { basename } from 'node:path'
import { type Command as CliCommand, InvalidArgumentError } from 'commander'
import type { ZodError } from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { answerToRepeat } from '../../core/os/repeated-upgrade.ts'
import { DEFAULT_POLICY, imageOf, isImageOf, type OsRelease, type RolloutPolicy } from '../../core/plan/os.ts'
import { policySchema, VERSION_MAX } from '../../core/plan/os-schema.ts'
import { rolloutOutcome, runsImage } from '../../core/status/rollout-outcome.ts'
import { countDone, osRolloutOf, type StatusDocument, type StatusRollout } from '../../core/status/status.ts'
import { type ImageFile, type measure, openImageFile } from '../../tools/disk-images/image-file.ts'
import { askDaemon } from '../framework/ask-daemon.ts'
import {
  COMMAND_HELP,
  type CommandOptions,
  confirmAndSend,
  sendCommand,
  withCommandOptions,
  withYesOption,
} from '../framework/cluster-command.ts'
import type { Context } from '../framework/context.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { HELP_GROUPS } from '../framework/help-groups.ts'
import { isOutdated, refusedError } from '../framework/outdated.ts'
import { withConfig } from '../image/with-config.ts'
import { requireTerminalOrYes } from '../terminal/confirm.ts'
import { parseDuration } from '../terminal/duration.ts'
import { plain } from '../terminal/plain.ts'
import { configChanges, configChangesLines } from './config-changes.ts'
import { DOWNTIME_HELP } from './rollout-commands.ts'
import { sendFile } from './send-file.ts'
import { untilDone, type WaitOptions, withWaitOptions } from './wait.ts'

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
  readonly retry?: true
  readonly withConfig?: true
}

/** The options that still matter once an upgrade is planned. */
type StartOptions = CommandOptions & Pick<UpgradeOptions, 'named' | 'arch' | 'retry'>

interface Options extends UpgradeOptions, WaitOptions {
  readonly dryRun?: true
}

type Image = OsRelease['images'][number]

const HELP = `
IMAGE has one of five forms.

[ARCH=]PATH is a file on this computer, which also works with --cluster. It can be a disk image from \`muster image
build\`, a \`docker save\` archive, or a file system image that contains a kernel and initrd. The last two may be
compressed with gzip or zstd. From a disk image, muster uploads only the operating system and never the token;
--with-config adds the machine settings of the cloud-config. The file is uploaded to one machine, which distributes it.
An interrupted upload resumes, even if you rerun the command up to a day later.

docker://REGISTRY/NAME:TAG or oci:… is a container image. The daemon resolves the tag, converts the image to a file
system image, and distributes it. Use --arch to include other architectures, and os.registries to configure credentials
and mirrors. You can also name a path on the daemon's machine: an archive (ocifile:PATH), an OCI layout
(ocidir:PATH[:TAG]), a directory (dir:PATH) or a file (file:PATH).

[ARCH=]URL@sha256:DIGEST is a downloadable file system image that contains a kernel and initrd:
  https://files.example.org/os-v2.img@sha256:9f86d0…  or  arm64=https://…@sha256:60303a…
ARCH is an architecture such as amd64 or arm64. Without it, the image applies to every machine. The image is downloaded
once and then shared between the machines.

bundle:NAME is an image that \`muster bundle load\` has stored on the daemon's machine.

ref:WORDS is a reference for the operating system's own update tool, which downloads the update on each machine:
  ref:dup                          MicroOS, SLE Micro (or up, patch)
  ref:debian:stable/amd64          OSTree: REMOTE:BRANCH, optionally with @COMMIT
  ref:fedora:fedora/41/x86_64/iot  rpm-ostree: also a version or a commit
  ref:pc-kernel=1234               Ubuntu Core: a snap and its revision
  ref:4081.2.0                     Flatcar; disables its automatic updates
  ref:v0.21.5-k3s2r1               k3OS

If os.keys is set, each image file needs a minisign signature. muster does not verify cosign signatures. For a container
image that the operating system's own tool downloads (such as bootc or rpm-ostree), sign its digest:
  crane digest IMAGE >os.digest; minisign -S -m os.digest
For other container images, muster first creates the file system image and prints its path, so that you can sign it.

Servers are upgraded one at a time with the leader last, and only while the other servers form a healthy majority.
Agents follow. If a machine is not healthy within --health-deadline, it boots its previous image and the rollout halts.
That image is then refused unless you add --retry. Repeating an upgrade that is under way or done changes nothing.
${COMMAND_HELP} "changed" says whether a rollout starts.
--dry-run uploads or converts the image, but does not start the rollout. It reports what would delay the upgrade, or why
it would be rejected (exit code 1). Its JSON output is {"order": [{"name", "role", "runs", "canary"}], "target",
"message", "changed"}. --with-config adds "config": [{"machines", "isKnown", "changes"}].

Examples:
  muster --cluster shop-12 upgrade shop-12.img --with-config
  muster upgrade https://files.example.org/os-v2.img@sha256:$SUM --named v2 --canary 1
  muster upgrade docker://registry.example.org/shop/os:v2 --arch amd64 arm64
  muster rollout status
  muster rollout rollback --why "the new kernel loses the NIC"`

export const MAX_UNAVAILABLE_HELP = 'how many agents may be down at the same time'
export const DEADLINE_HELP = 'how long a machine may take to become healthy after booting'
export const SNAPSHOT_HELP =
  'take a datastore snapshot first; use this if the image changes the Kubernetes minor version'
export const RETRY_HELP = 'roll out the image even though it has already failed in this cluster'
export const WINDOW_HELP = 'the maintenance window for reboots, by each machine’s clock, such as 02:00-05:00'

export function addUpgrade(program: CliCommand, context: Context): void {
  withWaitOptions(withYesOption(withCommandOptions(program.command('upgrade'))))
    .helpGroup(HELP_GROUPS.upgrades)
    .summary('upgrade the operating system on all machines')
    .description('Upgrades the operating system of all machines that boot from images.')
    .argument('<image...>', 'a file, [ARCH=]URL@sha256:DIGEST, docker://REGISTRY/NAME:TAG, or ref:WORDS')
    .option('--named <version>', 'a name for the version', parseVersionName)
    .option('--signature <file...>', 'minisign signatures, in the order of the images')
    .option(
      '--arch <arch...>',
      'the architectures to convert a container image for (default: this machine’s)',
    )
    .option(
      '--canary <n>',
      'upgrade this many machines first, then pause until you resume the rollout',
      parseWholeNumber,
      DEFAULT_POLICY.canary,
    )
    .option('--max-unavailable <n>', MAX_UNAVAILABLE_HELP, parseWholeNumber, DEFAULT_POLICY.maxUnavailable)
    .option('--health-deadline <time>', DEADLINE_HELP, '10m')
    .option('--window <hours>', WINDOW_HELP)
    .option(
      '--with-config',
      'also apply the accounts, keys, time settings, files, commands and network settings from the disk image’s cloud-config',
    )
    .option('--snapshot', SNAPSHOT_HELP)
    .option('--retry', RETRY_HELP)
    .option('--accept-downtime', DOWNTIME_HELP)
    .option(
      '--dry-run',
      'check the image, and show the upgrade order and any blockers, without starting the rollout',
    )
    .addHelpText('after', HELP)
    .action((images: string[], options: Options) => upgrade(images, options, context))
}

export function parseWholeNumber(text: string): number {
  if (/^[0-9]{1,3}$/.test(text)) return Number(text)
  throw new InvalidArgumentError('the value must be a whole number from 0 to 999')
}

function parseVersionName(version: string): string {
  if (version.length > 0 && version.length <= VERSION_MAX) return version
  throw new InvalidArgumentError(`the version must have 1 to ${VERSION_MAX} characters`)
}

async function upgrade(words: readonly string[], options: Options, context: Context): Promise<void> {
  const { planned, config } = await withConfigs(await planUpgrade(words, options, context), options, context)
  const { order } = planned
  if (options.dryRun !== true && options.yes !== true) requireTerminalOrYes(context.io)
  // Validate the upgrade before uploading or converting the image, which can take minutes.
  if (planned.target.images.length === 0) await dryRun(planned, options, context)
  const target = await resolveTarget(planned, options, context)
  const lines = upgradeOrderLines({ order, target })
  if (options.dryRun !== true) {
    const started = await startUpgrade({ ...planned, target }, lines.join('\n'), options, context)
    const { changed } = started
    if (options.wait) await untilUpgraded({ ...planned, target }, changed, options, context)
    const message = options.wait ? `the machines run ${target.version ?? 'this image'}` : started.message
    return options.json === true
      ? context.printJson({ ok: true, message, changed })
      : context.print(plain(message))
  }
  const { message, changed } = await dryRun({ ...planned, target }, options, context)
  if (options.json === true) context.printJson({ order, target, message, changed, config })
  else context.print([...(changed ? lines : []), plain(message)].join('\n'))
}

export async function untilUpgraded(
  { target, latest }: PlannedUpgrade,
  hasStarted: boolean,
  options: WaitOptions,
  context: Context,
): Promise<void> {
  await untilDone(
    (status) => {
      const rollout = osRolloutOf(status)
      if (hasStarted && (rollout?.number ?? 0) <= (latest?.number ?? 0))
        return { state: 'running', text: 'the rollout has not reached this member' }
      if (runsImage(status, target)) return { state: 'done', text: '' }
      const outcome = rolloutOutcome(status, 'os')
      // A machine that has just booted may not have reported its image yet.
      const isPending =
        rollout?.isBack === false &&
        countDone(rollout).all > 0 &&
        (rollout.digests?.every((digest) => isImageOf(target, digest)) ?? true)
      return outcome.state === 'done'
        ? {
            state: isPending ? 'running' : 'stopped',
            text: 'the rollout has ended, but not all machines report this image',
          }
        : outcome
    },
    options,
    context,
  )
}

interface UpgradeResult {
  readonly message: string
  readonly changed: boolean
}

/** Starts the rollout of a resolved target, unless it is already under way or done. */
export async function startUpgrade(
  planned: PlannedUpgrade,
  question: string | null,
  options: StartOptions,
  context: Context,
): Promise<UpgradeResult> {
  const { target, policy, latest } = planned
  const basis = { osRollout: latest?.number ?? 0 }
  try {
    return (
      (await checkRepeat(planned, options, context)) ?? {
        message: await confirmAndSend(
          { verb: 'upgrade', target, policy },
          question,
          { ...options, basis },
          context,
        ),
        changed: true,
      }
    )
  } catch (error) {
    // Somebody else may have just started the same upgrade.
    const repeat = isOutdated(error) ? await checkRepeat(planned, options, context) : null
    if (repeat === null) throw error
    return repeat
  }
}

/** Returns a result if this upgrade is already under way or done, and throws if its image has failed before. */
async function checkRepeat(
  planned: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<UpgradeResult | null> {
  if (runsImage(await context.connect(options).status(), planned.target))
    return { message: 'the machines run this image already: nothing to change', changed: false }
  const past = await askDaemon(() => context.connect(options).pastUpgrades())
  if (past.kind === 'cannot-tell') throw past.error
  if (past.kind === 'too-old') {
    if (planned.latest !== null)
      context.printNote('The daemon is too old to tell whether this image has failed before.')
    return null
  }
  const answer = answerToRepeat(past.value, planned, options.retry === true)
  const { order, target } = planned
  if (answer?.ok === false) throw refusedError(answer, { order, target, needsRetry: answer.needsRetry })
  return answer && { message: answer.message, changed: false }
}

/** For --with-config, attaches the cloud-config to each file and prints the changes before the upload. */
async function withConfigs(planned: PlannedUpgrade, options: Options, context: Context) {
  if (options.withConfig !== true) return { planned }
  if (planned.files.length === 0)
    throw new UsageError(
      '--with-config requires a disk image on this computer',
      'pass the path of a disk image created by `muster image build`',
    )
  const files = await Promise.all(
    planned.files.map(async (one) => ({ ...one, file: await withConfig(one.file) })),
  )
  const config = await configChanges(
    files.map(({ file }) => file),
    context.connect(options),
  )
  for (const line of configChangesLines(config)) context.printNote(line)
  return { planned: { ...planned, files }, config }
}

export interface FileToSend {
  readonly measured?: Awaited<ReturnType<typeof measure>>
  readonly file: ImageFile
  readonly architectures: readonly string[]
  readonly signature: string | null
}

export interface PlannedUpgrade {
  readonly order: readonly UpgradeStep[]
  /** The OS release to install. `images` is empty if the OS image must first be uploaded, or prepared by the daemon. */
  readonly target: Pick<OsRelease, 'version' | 'images'>
  readonly policy: RolloutPolicy
  /** The latest OS rollout when the upgrade was planned. */
  readonly latest: StatusRollout | null
  /**
   * An OS image reference that the daemon must resolve, such as `docker://NAME:TAG`. Null if the user gave download
   * URLs or local files instead.
   */
  readonly source: string | null
  readonly signature: string | null
  /** The local files to upload. If there are any, `source` is null. */
  readonly files: readonly FileToSend[]
}

export async function planUpgrade(
  words: readonly string[],
  options: UpgradeOptions,
  context: Context,
): Promise<PlannedUpgrade> {
  const signatures = readSignatures(options.signature ?? [], words)
  const policy = policyOf(options)
  const [first] = words
  const source = words.length === 1 && first !== undefined && needsDaemon(first) ? first : null
  const files = words.some(isPath) ? await filesToSend(words, signatures, options) : []
  const isGiven = source === null && files.length === 0
  if (source === null && files.length !== 1 && options.arch !== undefined)
    throw new UsageError(
      '--arch requires a container image',
      'omit --arch, and write the architecture before each image file or URL, such as arm64=os.img',
    )
  const images = isGiven ? words.map((word, i) => parseImage(word, signatures[i] ?? null)) : []
  const status = await context.connect(options).status()
  const order = upgradeOrder(status, policy)
  const target = { version: options.named ?? source ?? files[0]?.file.name ?? null, images }
  return {
    order,
    target,
    policy,
    latest: osRolloutOf(status),
    source,
    signature: signatures[0] ?? null,
    files,
  }
}

export const ARCHITECTURE = /^([a-z0-9]{1,32})=/

/** Whether an argument is a local path: either the file exists, or the argument looks like a path. */
function isPath(word: string): boolean {
  const path = word.replace(ARCHITECTURE, '')
  if (needsDaemon(path) || /^(https?|file):/.test(path)) return false
  return existsSync(path) || /^\.{0,2}\/|\.(img|tar|gz|tgz|zst|raucb)$/.test(path)
}

export async function filesToSend(
  words: readonly string[],
  signatures: readonly string[],
  { arch = [] }: StartOptions,
): Promise<FileToSend[]> {
  const named = words.map((word) => ARCHITECTURE.exec(word)?.[1])
  if (
    words.length > 1 &&
    (!words.every(isPath) || named.includes(undefined) || new Set(named).size < words.length)
  )
    throw new UsageError(
      'multiple images must be either all files or all URLs, with one image per architecture',
      'for example: amd64=shop-12.img arm64=shop-12-arm64.img',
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

/** A placeholder for a dry run of an upgrade whose image is not built yet. The dry run does not inspect the image. */
const PLACEHOLDER_IMAGE: OsRelease = {
  version: null,
  images: [{ digest: 'to be made', arch: null, size: null, source: null, signature: null }],
}

/** Asks the leader for a dry run of the upgrade. Returns the leader's message, or throws if the upgrade is rejected. */
export async function dryRun(
  planned: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<UpgradeResult> {
  const { order, target, policy, latest } = planned
  const isResolved = target.images.length > 0
  const underWay = isResolved ? await checkRepeat(planned, options, context) : null
  if (underWay !== null) return underWay
  const asked = {
    verb: 'upgrade',
    target: isResolved ? target : PLACEHOLDER_IMAGE,
    policy,
    dryRun: true,
  } as const
  const answer = await sendCommand(asked, options, context)
  if (answer.ok) return { message: answer.message, changed: true }
  // Only the image's digest tells whether the rollout in the way is this same upgrade.
  if (!isResolved && answer.later && latest?.nodes.some(({ state }) => state === 'changing'))
    return { message: `the rollout of ${latest.target} is under way`, changed: false }
  throw refusedError(answer, { order, target })
}

/**
 * Whether an OS image argument, such as `docker://NAME:TAG`, must be resolved by the daemon before a rollout can use
 * it.
 */
const needsDaemon = (word: string): boolean =>
  /^(?:docker|oci|ocifile|ocidir|dir|ref|bundle):/.test(word) ||
  (word.startsWith('file:') && !word.includes('@sha256:'))

export async function resolveTarget(
  { target, source, signature, files }: PlannedUpgrade,
  options: StartOptions,
  context: Context,
): Promise<OsRelease> {
  const client = context.connect(options)
  const made: OsRelease[] = []
  for (const { file, measured, ...wanted } of files) {
    const sent = await sendFile(file, wanted.signature !== null, client, context, measured)
    context.printNote(
      file.form === 'container' ? 'building the image, which can take several minutes' : 'checking the image',
    )
    const answer = await client.image({ ...wanted, source: sent })
    if (!answer.ok) {
      // The daemon's error names its own copy of the uploaded image. Show the user's file name instead.
      const message = answer.message.replace(/\S*\/content\/[0-9a-f]{64}/, () => file.name)
      throw new CliError('MUSTER_E_REFUSED', message, answer.hint)
    }
    made.push({ version: answer.version ?? basename(file.name).slice(0, VERSION_MAX), images: answer.images })
  }
  if (made[0] !== undefined)
    return { version: options.named ?? made[0].version, images: made.flatMap(({ images }) => images) }
  if (source === null) return target
  if (!source.startsWith('ref:'))
    context.printNote(`resolving ${source} and building the image, which can take several minutes`)
  const wanted = { source, architectures: options.arch ?? [], signature }
  const answer = await client.image(wanted)
  if (!answer.ok) throw new CliError('MUSTER_E_REFUSED', answer.message, answer.hint)
  return { version: options.named ?? answer.version, images: answer.images }
}

/** Matches a k3s or k0s version, such as v1.33.10+k3s1. */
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
      `${JSON.stringify(word)} must be the only image, because this kind of source cannot be combined with others`,
      'remove the other images from the command; for a multi-architecture container image, select the architectures with --arch',
    )
  throw new UsageError(
    `${JSON.stringify(word)} is not an image`,
    'specify the path of a file on this computer, or docker://REGISTRY/NAME:TAG for a container image. For a download, use [ARCH=]URL@sha256:DIGEST with the digest that `sha256sum IMAGE` prints. To pass a version or name to the OS’s own update tool, use ref:WORDS',
  )
}

export function readSignatures(signatures: readonly string[], words: readonly string[]): string[] {
  if (signatures.length > 0 && signatures.length !== words.length) {
    throw new UsageError(
      `the number of images (${words.length}) does not match the number of signatures (${signatures.length})`,
      'pass one signature for each image, in the same order as the images',
    )
  }
  return signatures.map(readSignature)
}

function readSignature(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    const why = errorText(error)
    throw new UsageError(`the signature cannot be read: ${why}`, 'check the path of the signature file')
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
    `invalid value for ${FLAGS[key] ?? key}: ${issue?.message ?? 'out of range'}`,
    '--canary takes 0 to 64, --max-unavailable 1 to 64, --health-deadline 30s to 24h, and --window a range such as 22:30-05:00',
  )
}

interface UpgradeStep {
  readonly name: string
  readonly role: 'server' | 'agent'
  /** The version or digest of the running image, or null if the machine has none or is unreachable. */
  readonly runs: string | null
  readonly canary: boolean
}

/**
 * Predicts the upgrade order: canaries (agents first), then servers with the leader last, then agents. The real order
 * within a group may differ, because machines that already have the image go first.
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
  return [head, ...canaries, 'then the rollout waits for `muster rollout resume`, and continues:', ...others]
}
