import type { Command } from 'commander'
import { readDiskConfig } from '../../config/image/disk-config.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { lockedOut } from './access.ts'
import { type DiskOptions, DiskRun, withDiskOptions } from './disk-run.ts'

const HELP = `
The system is docker://REGISTRY/NAME:TAG, or a path: a file that \`docker save\` or \`skopeo copy\` made, an OCI layout, a
directory with a root file system, or an image of one. It must contain a kernel, an initrd that mounts slots, and muster:
use images of Kairos, or those of config/debian/Dockerfile. \`muster image build\` needs neither.

A manifest that the cloud-config names by a relative path goes into the disk image. Files with absolute paths must be in
the system.

All machines get the same disk image. It contains the token and the manifests with their Secrets,
so only its owner can read the file. The last partition grows
to the end of a larger disk at the first boot.

Exit codes: 0 fine, 1 the system would not boot or the disk is full, 2 wrong usage or configuration. With --json {"file",
"system": {"version", "digest"}, "bytes", "remarks"}.

Examples:
  sudo muster image make docker://registry.example.org/shop/os:v1 my-cluster.yaml
  fakeroot muster image make os-v1.tar my-cluster.yaml --output shop-12.img
  sudo muster image make docker://registry.example.org/shop/os:v1 my-cluster.yaml --arch arm64`

export function addImageMake(image: Command, context: Context): void {
  withDiskOptions(image.command('make'), 'the system’s, and for a container image this computer’s')
    .argument('<system>', 'the operating system, as a container image')
    .argument('<cloud-config>', 'the configuration with the network’s token, for all machines')
    .summary('make a disk image that boots a container image')
    .description(
      'Makes a disk image from a container image and a cloud-config. Machines that boot it form their cluster.',
    )
    .addHelpText('after', HELP)
    .action((system: string, file: string, options: DiskOptions) => make(system, file, options, context))
}

async function make(system: string, file: string, options: DiskOptions, context: Context): Promise<void> {
  const disk = readDiskConfig(file, options.oneMachine === true, context.io.env)
  if (disk.isEncrypted || disk.machineErrors.some(({ key }) => key?.startsWith('disk_encryption')))
    throw new UsageError('`disk_encryption` works only in muster’s own system', 'use `muster image build`')
  const run = new DiskRun(disk, options, context)
  // Kairos takes accounts in forms that muster's own Debian does not, such as keys from GitHub.
  const mayHaveLogin = disk.machineErrors.some(({ key }) => key?.startsWith('users'))
  run.warn(lockedOut(disk.config, disk.hasLogin || mayHaveLogin))
  await run.toItsEnd(() => run.makeDisk(system, { text: disk.text, arch: run.arch, replaces: false }))
}
