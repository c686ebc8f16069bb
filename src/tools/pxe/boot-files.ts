/** Writes the files that firmware and GRUB load over TFTP during a network boot. */
import { chmod, copyFile, mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  type Architecture,
  BIOS_PLATFORM,
  BOOT_ARCHITECTURES,
  NEEDS_SECURE_BOOT_OFF,
  type SignedBootLoaders,
} from '../disk-images/boot-loaders.ts'
import { makeGrub } from '../disk-images/grub.ts'
import type { DiskImage } from './disk-image.ts'
import type { BootFiles } from './dnsmasq.ts'
import { type Installer, installerModules } from './installer.ts'
import type { BootInterface } from './network-interface.ts'
import { INSTALLER_GRUB } from './texts.ts'

/**
 * The boot file names, which users enter in their DHCP servers. `uefi` is shim, or unsigned GRUB
 * if the image has no shim.
 */
const BOOT_FILES = { bios: 'bios.0', uefi: 'uefi.efi', unsigned: 'unsigned.efi' } as const
/** The PXE client architecture type for BIOS (RFC 4578, section 2.1, and its errata). */
const BIOS_CLIENT_TYPE = 0
const UEFI_CLIENT_TYPES: Readonly<Record<Architecture, readonly number[]>> = { x64: [7, 9], arm64: [11] }

export interface BootOffer {
  readonly files: BootFiles
  /** Why Secure Boot must be disabled and what to do about it, or null if Secure Boot works. */
  readonly unsignedBecause: string | null
}

interface BootNetwork {
  readonly nic: BootInterface
  readonly isDhcp: boolean
  /** Whether the user requested the unsigned GRUB. */
  readonly isUnsigned: boolean
}

/** Creates the TFTP root with the boot loaders, the kernel and the initrd. */
export async function writeBootLoaders(
  tftpRoot: string,
  { kernel, initrd, bootLoaders }: Installer,
  network: BootNetwork,
): Promise<BootOffer> {
  const { arch, signed } = bootLoaders
  const { uefi, suffix, hasBios } = BOOT_ARCHITECTURES[arch]
  const inTftpRoot = (name: string): string => join(tftpRoot, name)

  await mkdir(inTftpRoot('grub'), { recursive: true })
  await copyFile(kernel, inTftpRoot('vmlinuz'))
  await copyFile(initrd, inTftpRoot('initrd'))

  const earlyConfig = `set root=(tftp,${network.nic.address})\nconfigfile /grub.cfg\n`

  const grubWith = (driver: string) => ({
    embeddedConfig: earlyConfig,
    modules: `tftp ${driver} ${installerModules(arch)}`,
  })

  if (hasBios) {
    await makeGrub(inTftpRoot(BOOT_FILES.bios), `${BIOS_PLATFORM}-pxe`, bootLoaders, grubWith('pxe'))
  }
  await makeGrub(inTftpRoot(BOOT_FILES.unsigned), uefi, bootLoaders, grubWith('efinet'))
  if (signed === null) {
    await copyFile(inTftpRoot(BOOT_FILES.unsigned), inTftpRoot(BOOT_FILES.uefi))
  } else {
    await writeFile(inTftpRoot(BOOT_FILES.uefi), signed.shim)
    await writeFile(inTftpRoot(`grub${suffix}.efi`), signed.networkGrub)
    if (signed.mokManager !== null) await writeFile(inTftpRoot(`mm${suffix}.efi`), signed.mokManager)
    await writeFile(inTftpRoot('grub/grub.cfg'), earlyConfig)
  }

  const unsignedBecause = unsignedReason(signed, network)
  const uefiFile = unsignedBecause === null ? BOOT_FILES.uefi : BOOT_FILES.unsigned
  const files = new Map<number, string>(hasBios ? [[BIOS_CLIENT_TYPE, BOOT_FILES.bios]] : [])
  for (const clientType of UEFI_CLIENT_TYPES[arch]) files.set(clientType, uefiFile)
  return { files, unsignedBecause }
}

/**
 * A string in the GRUB binary that shows proxyDHCP support, which Debian 13's GRUB has and Debian 12's lacks. Without
 * that support, GRUB requests its files from the LAN's DHCP server instead of this host, and hangs. Only an unsigned
 * GRUB can work around this, by having this host's address built in.
 */
const PROXY_DHCP_MARKER = 'proxy offer'

function unsignedReason(
  signed: SignedBootLoaders | null,
  { nic, isDhcp, isUnsigned }: BootNetwork,
): string | null {
  if (signed === null) return NEEDS_SECURE_BOOT_OFF
  if (isUnsigned) return 'with --unsigned, machines need Secure Boot off until they are installed'
  if (isDhcp || signed.networkGrub.includes(PROXY_DHCP_MARKER)) return null
  return `this image’s signed GRUB does not work beside a DHCP server, so machines need Secure Boot off until they are installed. To keep Secure Boot on, use --dhcp on a separate switch, use \`muster image stick\`, or set next-server ${nic.address} and the file ${BOOT_FILES.uefi} in the DHCP server`
}

interface GrubConfigOptions {
  readonly image: DiskImage
  readonly nic: BootInterface
  readonly url: string
  readonly wipe: readonly string[]
  readonly volumeId: string
  readonly consoles: string
}

/** Writes the GRUB configuration to the TFTP root. The boot loaders must have been written first. */
export async function writeGrubConfig(
  tftpRoot: string,
  { image, nic, url, wipe, volumeId, consoles }: GrubConfigOptions,
): Promise<void> {
  const media = `(tftp,${nic.address})`
  await writeFile(join(tftpRoot, 'machines.cfg'), '# Machines that skip the installer.\n')
  await writeFile(join(tftpRoot, 'processor.cfg'), '# Requested by machines with an unsupported CPU.\n')

  const config = [
    `set media="${media}"`,
    `set image=${image.state}`,
    `set mark=${volumeId}`,
    `set consoles="${consoles}"`,
    `set arguments="muster.server=${url} muster.card=$net_default_mac"`,
    `set wipes=${wipe.length > 0 ? 'yes' : ''}`,
    'set leave=',
    'source "$media/machines.cfg"',
    // Define a GRUB function that reports an event to this server. It requests a file named after the event over TFTP,
    // and muster sees the request in dnsmasq's log.
    'function tell { source "$media/$1.cfg"; }',
    INSTALLER_GRUB,
  ]
  await writeFile(join(tftpRoot, 'grub.cfg'), config.join('\n'))

  // dnsmasq runs as the user `nobody`, so the files must be world-readable regardless of the umask.
  await chmod(tftpRoot, 0o755)
  for (const entry of await readdir(tftpRoot, { recursive: true, withFileTypes: true })) {
    await chmod(join(entry.parentPath, entry.name), entry.isDirectory() ? 0o755 : 0o644)
  }
}
