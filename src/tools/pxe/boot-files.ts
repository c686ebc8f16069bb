/** What firmware and GRUB load from the laptop by TFTP. */
import { chmod, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { modulesOf } from '../disk-images/grub.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import type { Card } from './card.ts'
import type { DiskImage } from './disk-image.ts'
import { INSTALLER_GRUB } from './texts.ts'

interface Program {
  /** RFC 4578, 2.1, and its errata. */
  readonly kinds: readonly number[]
  readonly file: string
  readonly format: string
  readonly modules: string
}
export const PROGRAMS: Readonly<Record<string, readonly Program[]>> = {
  x64: [
    { kinds: [0], file: 'bios.0', format: 'i386-pc-pxe', modules: 'biosdisk pxe cpuid' },
    { kinds: [7, 9], file: 'uefi.efi', format: 'x86_64-efi', modules: 'all_video efinet cpuid' },
  ],
  arm64: [{ kinds: [11], file: 'uefi.efi', format: 'arm64-efi', modules: 'all_video efinet' }],
}

interface BootPlace {
  readonly image: DiskImage
  readonly card: Card
  readonly url: string
  readonly wipe: readonly string[]
  readonly mark: string
}

export async function writeBootFiles(
  tftp: string,
  programs: readonly Program[],
  { image, card, url, wipe, mark }: BootPlace,
): Promise<void> {
  const media = `(tftp,${card.address})`
  await writeFile(join(tftp, 'machines.cfg'), '# Machines that boot what they have.\n')
  await writeFile(join(tftp, 'processor.cfg'), '# Asked for by machines with another processor.\n')
  const config = [
    `set media="${media}"`,
    `set image=${image.state}`,
    `set mark=${mark}`,
    `set arguments="muster.server=${url} muster.card=$net_default_mac"`,
    `set wipes=${wipe.length > 0 ? 'yes' : ''}`,
    'set leave=',
    'source "$media/machines.cfg"',
    // dnsmasq says who has loaded it.
    'function tell { source "$media/$1.cfg"; }',
    INSTALLER_GRUB,
  ]
  await writeFile(join(tftp, 'grub.cfg'), config.join('\n'))
  const early = join(tftp, 'early.cfg')
  const lines = ['serial --unit=0 --speed=115200', 'terminal_output console serial']
  await writeFile(early, [...lines, `set root=${media}`, 'configfile /grub.cfg', ''].join('\n'))
  for (const { file, format, modules } of programs) {
    const options = ['-O', format, '-o', join(tftp, file), '-c', early, '-p', '/grub']
    await runDiskTool('grub-mkimage', [...options, ...modulesOf(modules, 'tftp fat')])
  }
  for (const name of await readdir(tftp)) await chmod(join(tftp, name), 0o644)
}
