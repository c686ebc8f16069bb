import { resolve } from 'node:path'
import type { Command } from 'commander'
import { readDiskConfig } from '../../config/disk-config.ts'
import { MANIFEST_BYTES_MAX } from '../../config/manifest/read-manifest.ts'
import type { NodeConfig } from '../../config.ts'
import { shellWord } from '../../core/base/shell-quoted.ts'
import { type MadeDisk, makeDisk } from '../../tools/disk-images/make.ts'
import { type Context, type JsonOption, withJson } from '../framework/context.ts'
import { EXIT, UsageError } from '../framework/errors.ts'
import { sizeText } from '../snapshot/backup-text.ts'
import { plain } from '../terminal/plain.ts'

interface Options extends JsonOption {
  readonly output?: string
  readonly slot?: string
  readonly oneMachine?: true
}

const HELP = `
The system is docker://REGISTRY/NAME:TAG, or a path: a file that \`docker save\` or \`skopeo copy\` made, an OCI layout, a
directory with a root file system, or an image of one. It must contain a kernel, an initrd that mounts slots, and muster:
use images of Kairos, or those of config/debian/Dockerfile. The machines need the same architecture as this computer:
x86-64 or arm64.

A manifest that the cloud-config names by a relative path goes into the disk image. Files with absolute paths must be in
the system.

All machines get the same disk image. It contains the token, so only its owner can read the file. The last partition grows
to the end of a larger disk at the first boot. It boots with UEFI, without Secure Boot, and with a BIOS.

Exit codes: 0 fine, 1 the system would not boot or the disk is full, 2 wrong usage or configuration. With --json {"file",
"system": {"version", "digest"}, "bytes", "remarks"}.

Examples:
  sudo muster image make docker://registry.example.org/shop/os:v1 my-cluster.yaml
  fakeroot muster image make os-v1.tar my-cluster.yaml --output shop-12.img
  dd if=shop-12.img of=/dev/sdX bs=4M conv=fsync status=progress           then, onto each machine's disk`

export function addImageMake(image: Command, context: Context): void {
  withJson(image.command('make'))
    .argument('<system>', 'the operating system, as a container image')
    .argument('<cloud-config>', 'the configuration with the network’s token, for all machines')
    .summary('make a disk image that boots a container image')
    .description(
      'Makes a disk image from a container image and a cloud-config. Machines that boot it form their cluster.',
    )
    .option('-o, --output <file>', 'the file to write (default: named after the network, in this folder)')
    .option(
      '--slot <size>',
      'space for each version of the operating system, such as 4GB (default: 1.5 times the size of this one)',
    )
    .option('--one-machine', 'only one machine will boot it: allows a token with `--expect 1`')
    .addHelpText('after', HELP)
    .action((system: string, file: string, options: Options) => make(system, file, options, context))
}

async function make(system: string, file: string, options: Options, context: Context): Promise<void> {
  const { io, remark, end } = context
  const slotBytes = options.slot === undefined ? null : bytesOf(options.slot)
  const disk = readDiskConfig(file, options.oneMachine === true, io.env)
  const { config, text, blocks, others, files, oemFiles } = disk
  const { network } = config.settings
  const output = resolve(options.output ?? `${network}.img`)
  const remarks = config.warnings.map(({ message, hint }) => `${message}; ${hint}`)
  const leaving = io.leaving()
  const made = await makeDisk(system, {
    output,
    cloudConfig: text,
    oemFiles,
    async checkSystem(read) {
      const found = new Map<string, Uint8Array>()
      for (const path of disk.manifests) found.set(path, await read(path, MANIFEST_BYTES_MAX + 1))
      remarks.push(...disk.checkManifests(found).map(({ message, hint }) => `${message}; ${hint}`))
    },
    wanted: { program: programOf(config), blocks, others, files },
    slotBytes,
    registries: config.os.registries,
    env: config.origin.proxies.reveal(),
    signal: leaving,
    onStep: remark,
    onRemark: (said) => void remarks.push(said),
  }).catch((error: unknown) => {
    if (leaving.aborted) return null
    throw error
  })
  if (made === null) {
    remark('interrupted: nothing was written')
    return end(EXIT.failed)
  }
  for (const each of remarks) remark(each)
  if (options.json) return context.printJson(documentOf(output, made, remarks))
  const { version, bytes } = made
  context.print(
    plain(`${output}: ${version ?? 'the system'} for ${network}, for disks of ${sizeText(bytes)} or more`),
  )
  context.print(`  dd if=${plain(shellWord(output))} of=/dev/sdX bs=4M conv=fsync status=progress`)
  remark('It contains the token: whoever has the file can join.')
}

const documentOf = (
  file: string,
  { version, digest, bytes }: MadeDisk,
  remarks: readonly string[],
): object => ({
  file,
  system: { version, digest },
  bytes,
  remarks,
})

/** What to look for in the image; null if the configuration names a download. */
function programOf({ settings, k3s }: NodeConfig): { name: string; path: string | null } | null {
  const { distribution, k3s: kubernetes } = settings.cluster
  if (distribution !== 'k3s' && distribution !== 'k0s') return null
  return (kubernetes?.artefacts.length ?? 0) > 0 ? null : { name: distribution, path: k3s.bin }
}

const UNITS: Readonly<Record<string, number>> = {
  M: 1e6,
  G: 1e9,
  T: 1e12,
  MI: 1024 ** 2,
  GI: 1024 ** 3,
  TI: 1024 ** 4,
}

function bytesOf(text: string): number {
  const [, count = '', unit = ''] = /^(\d+(?:\.\d+)?) ?([MGT]i?)B?$/i.exec(text) ?? []
  const factor = UNITS[unit.toUpperCase()]
  if (factor !== undefined) return Number(count) * factor
  throw new UsageError(
    `--slot ${JSON.stringify(text)} is not a size`,
    'write a number and its unit, such as 4GB or 4GiB',
  )
}
