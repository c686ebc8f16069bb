/** What firmware and GRUB load from the laptop by TFTP. */
import { chmod, copyFile, mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  ARCHITECTURES,
  type Architecture,
  BIOS,
  NEEDS_SECURE_BOOT_OFF,
  type SignedPrograms,
} from '../disk-images/boot-programs.ts'
import { makeGrub } from '../disk-images/grub.ts'
import type { DiskImage } from './disk-image.ts'
import type { BootFiles } from './dnsmasq.ts'
import { type Installer, installerModules } from './installer.ts'
import type { BootInterface } from './network-interface.ts'
import { INSTALLER_GRUB } from './texts.ts'

/** People write the first two into their DHCP servers. `uefi` is shim, or the same as `unsigned` if the system has none. */
const BOOT_FILES = { bios: 'bios.0', uefi: 'uefi.efi', unsigned: 'unsigned.efi' } as const
/** RFC 4578, 2.1, and its errata. */
const BIOS_KIND = 0
const UEFI_KINDS: Readonly<Record<Architecture, readonly number[]>> = { x64: [7, 9], arm64: [11] }

export interface Offer {
  readonly files: BootFiles
  /** Why machines need Secure Boot off, and what to do; null if it can stay on. */
  readonly unsignedBecause: string | null
}

interface Network {
  readonly card: BootInterface
  readonly isDhcp: boolean
  /** A person asked for the GRUB that is not signed. */
  readonly isUnsigned: boolean
}

/** Makes the folder, with all programs that machines load. */
export async function writeBootPrograms(
  tftp: string,
  { kernel, initrd, programs }: Installer,
  network: Network,
): Promise<Offer> {
  const { arch, signed } = programs
  const { uefi, suffix, hasBios } = ARCHITECTURES[arch]
  const at = (name: string): string => join(tftp, name)
  await mkdir(at('grub'), { recursive: true })
  await copyFile(kernel, at('vmlinuz'))
  await copyFile(initrd, at('initrd'))
  const early = `set root=(tftp,${network.card.address})\nconfigfile /grub.cfg\n`
  const grubWith = (driver: string) => ({ early, modules: `tftp ${driver} ${installerModules(arch)}` })
  if (hasBios) await makeGrub(at(BOOT_FILES.bios), `${BIOS}-pxe`, programs, grubWith('pxe'))
  await makeGrub(at(BOOT_FILES.unsigned), uefi, programs, grubWith('efinet'))
  if (signed === null) await copyFile(at(BOOT_FILES.unsigned), at(BOOT_FILES.uefi))
  else {
    await writeFile(at(BOOT_FILES.uefi), signed.shim)
    await writeFile(at(`grub${suffix}.efi`), signed.networkGrub)
    if (signed.mokManager !== null) await writeFile(at(`mm${suffix}.efi`), signed.mokManager)
    await writeFile(at('grub/grub.cfg'), early)
  }
  const unsignedBecause = whyUnsigned(signed, network)
  const file = unsignedBecause === null ? BOOT_FILES.uefi : BOOT_FILES.unsigned
  const files = new Map<number, string>(hasBios ? [[BIOS_KIND, BOOT_FILES.bios]] : [])
  for (const kind of UEFI_KINDS[arch]) files.set(kind, file)
  return { files, unsignedBecause }
}

/**
 * A signed GRUB cannot have this computer's address built in. Debian 13's takes it from the proxyDHCP offer, and only such
 * a GRUB has this text among its debug messages. Debian 12's asks the site's DHCP server for its files, and hangs.
 */
const FOLLOWS_PROXY = 'proxy offer'

function whyUnsigned(signed: SignedPrograms | null, { card, isDhcp, isUnsigned }: Network): string | null {
  if (signed === null) return NEEDS_SECURE_BOOT_OFF
  if (isUnsigned) return 'with --unsigned, machines need Secure Boot off until they are installed'
  if (isDhcp || signed.networkGrub.includes(FOLLOWS_PROXY)) return null
  return `this system’s signed GRUB does not work beside a DHCP server, so machines need Secure Boot off until they are installed. It can stay on with --dhcp on a separate switch, with \`muster image stick\`, or with next-server ${card.address} and the file ${BOOT_FILES.uefi} in the DHCP server`
}

interface BootPlace {
  readonly image: DiskImage
  readonly card: BootInterface
  readonly url: string
  readonly wipe: readonly string[]
  readonly mark: string
}

/** GRUB's configuration. It comes after `writeBootPrograms`. */
export async function writeBootFiles(
  tftp: string,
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
  // dnsmasq reads them as nobody, whatever the umask is here.
  await chmod(tftp, 0o755)
  for (const entry of await readdir(tftp, { recursive: true, withFileTypes: true }))
    await chmod(join(entry.parentPath, entry.name), entry.isDirectory() ? 0o755 : 0o644)
}
