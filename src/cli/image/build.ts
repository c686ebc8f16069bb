import { rm } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import type { Command } from 'commander'
import { ConfigError, type ConfigIssue, errorLine } from '../../config/config-error.ts'
import { readDiskConfig } from '../../config/image/disk-config.ts'
import { RECIPE_KEYS, readSystemRecipe } from '../../config/image/system-recipe.ts'
import { readReleaseSource } from '../../config/local/k3s-release.ts'
import { judge } from '../../config/machine/judges.ts'
import { DiskError } from '../../tools/disk-images/errors.ts'
import { needDiskTools } from '../../tools/disk-images/make.ts'
import { refuseAllButDisk, workBeside } from '../../tools/disk-images/output.ts'
import { ownDebianArchitecture, PROCESSORS } from '../../tools/system/architectures.ts'
import { buildLacks, buildTools, type SystemOptions, withSystem } from '../../tools/system/build.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { personOf } from '../sites/person.ts'
import { sizeText } from '../terminal/size.ts'
import { admit, lockedOut, namesOperators } from './access.ts'
import { type DiskOptions, DiskRun, withDiskOptions } from './disk-run.ts'
import { recoveryKeyFor } from './recovery-key.ts'

const HELP = `
The system is Debian 13 with today's security updates, this muster, k3s, firmware and microcode, what Longhorn and NFS
volumes need, and some tools. Its version is the time of the build, in UTC. Two keys of the cloud-config change it:

  packages: [htop, restic]    more of Debian's packages
  image:
    files: files              a folder beside the cloud-config, which is copied over the root
    arch: arm64               as --arch, which wins
    virtual: true             for virtual machines: a smaller kernel, and no firmware
    mirror: http://…/debian   with the security updates at http://…/debian-security

Unless the cloud-config names operators, you get a key beside your contexts.yaml, and the machines let it in. Later builds
take the same key. Behind sudo, key and disk image belong to you, not to root.

With \`disk_encryption: true\` the first build shows a recovery key, and has you type it back: see docs/encryption.md.

The disk image contains the token, and the manifests with their Secrets.
It replaces an earlier disk image of that name, but no other file. The work is done in
TMPDIR, else in /var/tmp. MUSTER_K3S_MIRROR, http_proxy and HTTPS_PROXY count if you write them after the word sudo.

Exit codes: 0 fine, 1 something is missing or the disk is full, 2 wrong usage or configuration. With --json {"file",
"system": {"version", "digest"}, "bytes", "remarks"}.

Examples:
  sudo muster image build machines.yaml
  sudo muster image build machines.yaml --arch arm64 --output shop-12-arm64.img`

interface BuildOptions extends DiskOptions {
  readonly recoveryKey?: string
}

export function addImageBuild(image: Command, context: Context): void {
  withDiskOptions(image.command('build'), 'image.arch, else this computer’s')
    .argument('<cloud-config>', 'the configuration with the network’s token, for all machines')
    .summary('build a disk image with Debian, muster and k3s')
    .description('Builds a disk image with Debian, muster and k3s. Machines that boot it form their cluster.')
    .option(
      '--recovery-key <file>',
      'for disk_encryption: take the key in this file, or write a new one there',
    )
    .addHelpText('after', HELP)
    .action((file: string, options: BuildOptions) => build(file, options, context))
}

async function build(file: string, options: BuildOptions, context: Context): Promise<void> {
  const { env } = context.io
  const read = readDiskConfig(file, options.oneMachine === true, env)
  const disk = { ...read, others: read.others.filter((key) => !RECIPE_KEYS.includes(key)) }
  const { config } = disk
  const recipe = readSystemRecipe(file)
  const faults: ConfigIssue[] = [...disk.machineErrors]
  const releases = readReleaseSource(env, faults)
  if (faults.length > 0) throw new ConfigError(faults)
  if (options.recoveryKey !== undefined && !disk.isEncrypted)
    throw new UsageError(
      `--recovery-key is for encrypted disks, and ${file} asks for none`,
      'add `disk_encryption: true` to it',
    )
  const run = new DiskRun(disk, options, context)
  const arch = run.arch ?? recipe.arch ?? ownDebianArchitecture()

  // All that can be known to fail does so before the minutes of work.
  needDiskTools(PROCESSORS[arch].node, buildTools(arch), buildLacks(arch))
  refuseWithoutRoot(context)
  await refuseAllButDisk(run.output)
  await rm(await workBeside(run.output), { recursive: true })
  const recovery = disk.isEncrypted
    ? await recoveryKeyFor(config.settings, options.recoveryKey, context)
    : undefined
  if (config.settings.expect === 1 && disk.review.config.disk_encryption?.tang.length === 0)
    run.warn(
      'warning: a machine alone opens its disk by itself, unless `disk_encryption.tang` names a server',
    )
  const admitted = namesOperators(config) ? null : await admit(await personOf(context.io), config, disk.text)
  if (admitted === null) run.warn(lockedOut(config, disk.hasLogin))
  for (const remark of admitted?.remarks ?? []) run.warn(remark)

  const proxies = config.origin.proxies.reveal()
  const origin = { caFile: null, env: proxies }
  const kubernetes = { cluster: config.settings.cluster, releases, origin, folder: dirname(resolve(file)) }
  const system: SystemOptions = {
    ...recipe,
    arch,
    proxies,
    program: process.argv[1] ?? '',
    kubernetes: config.k3s.bin === null ? kubernetes : null,
    temporary: resolve(env.TMPDIR || '/var/tmp'),
    signal: run.signal,
    onStep: (text) => run.step(text),
    onProgress: (text) => run.progress(text),
    onBytes: (bytes, size) =>
      run.progress(`${sizeText(bytes)}${size === null ? '' : ` of ${sizeText(size)}`}`),
  }
  const wanted = { text: admitted?.text ?? disk.text, arch, replaces: true, recovery }
  await run.toItsEnd(() =>
    withSystem(system, async (root) => {
      run.step('letting netplan and cloud-init check the cloud-config')
      const judged = await judge(disk.review, root)
      if (judged.faults.length > 0) throw new ConfigError(judged.faults)
      for (const remark of judged.remarks) run.warn(errorLine(remark))
      return await run.makeDisk(root, wanted)
    }),
  )
}

function refuseWithoutRoot({ io }: Context): void {
  if (process.getuid?.() === 0 && io.env.FAKEROOTKEY === undefined) return
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    'only root can build an operating system: its packages install themselves in a chroot',
    'run the command with `sudo`',
  )
}
