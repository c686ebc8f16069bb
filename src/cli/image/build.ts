/** Implements `muster image build`, which builds a disk image from Debian or from the owner's container image. */

import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import type { Command } from 'commander'
import { ConfigError, type ConfigIssue, formatIssueLine } from '../../config/config-error.ts'
import { readDiskConfig } from '../../config/image/disk-config.ts'
import { RECIPE_KEYS, readSystemRecipe, type SystemRecipe } from '../../config/image/system-recipe.ts'
import { readReleaseSource } from '../../config/local/k3s-release.ts'
import { hasValidator, validateWithImageTools } from '../../config/machine/image-validators.ts'
import { DiskError } from '../../tools/disk-images/errors.ts'
import { requireDiskTools } from '../../tools/disk-images/make.ts'
import { makeSiblingWorkDirectory, refuseUnlessUnusedDisk } from '../../tools/disk-images/output.ts'
import type { UnpackedSystem } from '../../tools/disk-images/system-source.ts'
import { CPU_ARCHITECTURES, hostDebianArchitecture } from '../../tools/system/architectures.ts'
import { buildTools, missingEmulator, missingKeyring, withBuiltSystem } from '../../tools/system/build.ts'
import { type CompleteOptions, completeSystem } from '../../tools/system/complete.ts'
import { EXPORTED_IMAGE_NAME, writeOciArchive } from '../../tools/system/oci-archive.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { chownToUser, findInvokingUser } from '../sites/invoking-user.ts'
import { sizeText } from '../terminal/size.ts'
import { grantOperatorAccess, hasOperators, lockoutWarning } from './access.ts'
import { DiskBuild, type DiskOptions, withDiskOptions } from './disk-build.ts'
import { buildRemoteAccess, saveRelayedContext } from './first-context.ts'
import { obtainRecoveryKey } from './recovery-key.ts'

const HELP = `
The image contains Debian 13 with current security updates, this version of muster, k3s, firmware, microcode, the
prerequisites for Longhorn and NFS volumes, and some tools. Its version is the build time in UTC. You can customize it
with two cloud-config keys:

  packages: [htop, restic]    additional Debian packages
  image:
    files: files              a directory next to the cloud-config, copied into /
    arch: arm64               the architecture; --arch overrides it
    virtual: true             for virtual machines: a smaller kernel, and no firmware
    mirror: http://…/debian   security updates come from http://…/debian-security
    persistent: [/data]       more directories that survive a reboot
    kernel_args: [iommu=pt]   more kernel arguments
    from: docker://…          your own system instead of Debian

image.from also accepts the path of an archive, or of a disk image whose system is reused. See docs/dockerfile.md.

If the cloud-config lists no operators, muster generates an operator key next to your contexts.yaml and authorizes it in
the image. Later builds reuse that key. Under sudo, the key and the disk image are owned by you instead of root.

With \`disk_encryption: true\`, the first build shows a recovery key and asks you to retype it. See docs/encryption.md.

The disk image contains the token and the manifests, including their Secrets. It overwrites an existing disk image with
the same name, unless that image has been enlarged or booted, and no other kind of file. Temporary files go to TMPDIR, or to /var/tmp by default. To use
MUSTER_K3S_MIRROR, http_proxy or HTTPS_PROXY, set them after \`sudo\` on the command line.

Exit codes: 0 success, 1 a required file or program is missing or the disk is full, 2 usage or configuration error. JSON output: {"file",
"system": {"version", "digest"}, "bytes", "remarks"}.

Examples:
  sudo muster image build machines.yaml
  sudo muster image build machines.yaml --arch arm64 --output shop-12-arm64.img`

interface BuildOptions extends DiskOptions {
  readonly recoveryKey?: string
  readonly oci?: string
}

export function addImageBuild(image: Command, context: Context): void {
  withDiskOptions(image.command('build'), 'image.arch, else this computer’s')
    .argument('<cloud-config>', 'the configuration with the network’s token, for all machines')
    .summary('build a disk image with Debian, muster and k3s')
    .description('Builds a disk image with Debian, muster and k3s. Machines that boot it form their cluster.')
    .option(
      '--recovery-key <file>',
      'for disk_encryption: read the recovery key from this file, or create the file with a new key',
    )
    .option(
      '--oci <file>',
      `also export the system, without the token, as an OCI archive of ${EXPORTED_IMAGE_NAME}`,
    )
    .addHelpText('after', HELP)
    .action((file: string, options: BuildOptions) => buildImage(file, options, context))
}

async function buildImage(file: string, options: BuildOptions, context: Context): Promise<void> {
  const { env } = context.io
  const diskConfig = readDiskConfig(file, options.oneMachine === true, env)
  const disk = {
    ...diskConfig,
    otherTopKeys: diskConfig.otherTopKeys.filter((key) => !RECIPE_KEYS.includes(key)),
  }
  const { config } = disk
  const recipe = readSystemRecipe(file)
  const issues: ConfigIssue[] = [...disk.machineErrors]
  const releases = readReleaseSource(env, issues)
  if (issues.length > 0) throw new ConfigError(issues)
  if (options.recoveryKey !== undefined && !disk.isEncrypted) {
    throw new UsageError(
      `--recovery-key is for encrypted disks, but ${file} does not enable encryption`,
      'add `disk_encryption: true` to that file',
    )
  }

  const run = new DiskBuild(disk, options, context)
  for (const warning of recipe.warnings) run.warn(formatIssueLine(warning))
  const archive = options.oci === undefined ? null : await checkArchivePath(options.oci, recipe, run.output)
  const arch = run.arch ?? recipe.arch ?? hostDebianArchitecture()

  // Check all prerequisites first, because the build takes minutes.
  await checkPrerequisites(recipe, arch, run.output, context)

  const recoveryPublicKey = disk.isEncrypted
    ? await obtainRecoveryKey(config.settings, options.recoveryKey, context)
    : undefined
  if (config.settings.expect === 1 && disk.review.config.disk_encryption?.tang.length === 0) {
    run.warn(
      'warning: encryption does not protect a single machine, because the key is stored on the same disk. To protect it, set `disk_encryption.tang` to a Tang server',
    )
  }

  const user = await findInvokingUser(context.io)
  const operatorAccess = hasOperators(config) ? null : await grantOperatorAccess(user, config, disk.text)
  if (operatorAccess === null) run.warn(lockoutWarning(config, disk.hasLogin))
  for (const warning of operatorAccess?.warnings ?? []) run.warn(warning)
  run.warn(await saveRelayedContext(user, buildRemoteAccess(config), operatorAccess?.keyFile))

  const proxies = config.origin.proxies.reveal()
  const origin = { caFile: null, env: proxies }
  const kubernetes = {
    cluster: config.settings.cluster,
    releases,
    origin,
    binaryDirectory: dirname(resolve(file)),
  }
  const systemOptions: CompleteOptions = {
    ...recipe,
    isEncrypted: disk.isEncrypted,
    arch,
    proxies,
    entryScript: process.argv[1] ?? '',
    kubernetes: config.k3s.bin === null ? kubernetes : null,
    temporaryDirectory: resolve(env.TMPDIR || '/var/tmp'),
    signal: run.signal,
    onStep: (text) => run.step(text),
    onWarning: (text) => run.warn(text),
    onProgress: (text) => run.progress(text),
    onBytes: (bytes, size) =>
      run.progress(`${sizeText(bytes)}${size === null ? '' : ` of ${sizeText(size)}`}`),
  }

  const diskSpec = {
    text: operatorAccess?.text ?? disk.text,
    arch,
    shouldOverwrite: true,
    recovery: recoveryPublicKey,
    customize: (unpacked: UnpackedSystem) => customizeSystem(unpacked, systemOptions, disk.review, run),
  }
  const { from } = recipe
  if (from !== null) return await run.runAndReport(() => run.makeDisk(from, diskSpec))
  await run.runAndReport(() =>
    withBuiltSystem(systemOptions, async (root) => {
      const diskImage = await run.makeDisk(root, diskSpec)
      if (archive === null) return diskImage
      run.step(`exporting ${EXPORTED_IMAGE_NAME} to ${archive}`)
      await writeOciArchive(root, archive, arch, run.signal)
      chownToUser(user, archive)
      return diskImage
    }),
  )
}

/** Throws unless the build tools are installed, the user is root, and the output file can be written. */
async function checkPrerequisites(
  recipe: SystemRecipe,
  arch: CompleteOptions['arch'],
  output: string,
  context: Context,
): Promise<void> {
  const { node } = CPU_ARCHITECTURES[arch]
  if (recipe.from === null) {
    requireDiskTools(node, buildTools(arch), [...missingKeyring(), ...missingEmulator(arch)])
  } else {
    requireDiskTools(node, { unshare: 'util-linux' }, missingEmulator(arch))
  }

  refuseWithoutRoot(context)
  await refuseUnlessUnusedDisk(output)
  // Create and remove a directory next to the output, to test that the location is writable.
  await rm(await makeSiblingWorkDirectory(output), { recursive: true })
}

/** Completes the unpacked system, and validates the cloud-config with its tools. Returns whether the system changed. */
async function customizeSystem(
  unpacked: UnpackedSystem,
  systemOptions: CompleteOptions,
  machineReview: Parameters<typeof validateWithImageTools>[0],
  run: DiskBuild,
): Promise<boolean> {
  const isChanged = await completeSystem(unpacked, systemOptions)
  if (!hasValidator(unpacked.root)) return isChanged

  run.step('letting netplan and cloud-init check the cloud-config')
  const review = await validateWithImageTools(machineReview, unpacked.root)
  if (review.errors.length > 0) throw new ConfigError(review.errors)
  for (const warning of review.warnings) run.warn(formatIssueLine(warning))
  return isChanged
}

/** Checks the value of --oci, and returns its absolute path. */
async function checkArchivePath(
  file: string,
  { from }: SystemRecipe,
  diskImagePath: string,
): Promise<string> {
  const path = resolve(file)
  if (from !== null) {
    throw new UsageError(
      '--oci exports muster’s Debian system, but image.from names another',
      'omit one of them',
    )
  }
  if (path === diskImagePath) {
    throw new UsageError('--oci names the disk image', 'choose another file, such as base.tar')
  }
  if (existsSync(path)) {
    throw new UsageError(`${path} already exists`, 'remove the file, or pass another to --oci')
  }

  await rm(await makeSiblingWorkDirectory(path), { recursive: true })
  return path
}

function refuseWithoutRoot({ io }: Context): void {
  if (process.getuid?.() === 0 && io.env.FAKEROOTKEY === undefined) return
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    'only root can build an operating system image, because its programs run in a chroot',
    'run the command with `sudo`',
  )
}
