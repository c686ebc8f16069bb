/** Implements `muster image make`, which turns a container image into a disk image. */

import type { Command } from 'commander'
import { readDiskConfig } from '../../config/image/disk-config.ts'
import type { Context } from '../framework/context.ts'
import { UsageError } from '../framework/errors.ts'
import { lockoutWarning } from './access.ts'
import { DiskBuild, type DiskOptions, withDiskOptions } from './disk-build.ts'

const HELP = `
SYSTEM is docker://REGISTRY/NAME:TAG or a path. The path can be an archive from \`docker save\` or \`skopeo copy\`, an
OCI layout, a root file system directory, or a file system image. The system must contain a kernel, an initrd that
mounts A/B slots, and muster. It is used unchanged, which suits Kairos images. To add k3s, an operator key or encryption,
name the system in image.from, and use \`muster image build\`.

Manifests and registry files that the cloud-config references by relative path are copied into the disk image. Files with
absolute paths must already exist in the system.

All machines use the same disk image. Only its owner can read the file, because it contains the token and the manifests,
including their Secrets. On first boot, the last partition grows to fill the disk.

Exit codes: 0 success, 1 the system would not boot or the disk is full, 2 usage or configuration error. JSON output: {"file",
"system": {"version", "digest"}, "bytes", "remarks"}.

Examples:
  sudo muster image make docker://registry.example.org/shop/os:v1 my-cluster.yaml
  fakeroot muster image make os-v1.tar my-cluster.yaml --output shop-12.img
  sudo muster image make docker://registry.example.org/shop/os:v1 my-cluster.yaml --arch arm64`

export function addImageMake(image: Command, context: Context): void {
  withDiskOptions(image.command('make'), 'the system’s, and for a container image this computer’s')
    .argument('<system>', 'the operating system, as a container image')
    .argument('<cloud-config>', 'the configuration with the network’s token, for all machines')
    .summary('create a disk image from a container image')
    .description(
      'Creates a disk image from a container image and a cloud-config. Machines that boot it form their cluster.',
    )
    .addHelpText('after', HELP)
    .action((system: string, file: string, options: DiskOptions) => makeImage(system, file, options, context))
}

async function makeImage(
  system: string,
  file: string,
  options: DiskOptions,
  context: Context,
): Promise<void> {
  const disk = readDiskConfig(file, options.oneMachine === true, context.io.env)
  if (disk.isEncrypted || disk.machineErrors.some(({ key }) => key?.startsWith('disk_encryption'))) {
    throw new UsageError(
      '`disk_encryption` works only with `muster image build`',
      'name the system in `image.from` and run `muster image build`, or remove `disk_encryption` from the cloud-config',
    )
  }

  const run = new DiskBuild(disk, options, context)
  // Do not warn that nobody can log in if muster merely failed to parse the cloud-config's `users`. A Kairos image
  // accepts entries that muster does not, such as SSH keys from GitHub.
  const mayHaveLogin = disk.machineErrors.some(({ key }) => key?.startsWith('users'))
  run.warn(lockoutWarning(disk.config, disk.hasLogin || mayHaveLogin))
  await run.runAndReport(() =>
    run.makeDisk(system, { text: disk.text, arch: run.arch, shouldOverwrite: false }),
  )
}
