/** Installs GRUB on a disk image: the OS image's signed shim and GRUB if available, or else an unsigned build. */
import { readFileSync } from 'node:fs'
import { mkdir, mkdtemp, open, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Architecture, BIOS_PLATFORM, BOOT_ARCHITECTURES, type BootLoaders } from './boot-loaders.ts'
import { GRUB_MODULES, runDiskTool } from './tools.ts'

/**
 * The modules to embed when building an unsigned GRUB. List only modules that Debian's signed GRUB has too, because
 * both run the same configuration and the signed GRUB cannot load further modules.
 */
const BASE_MODULES =
  'part_gpt ext2 normal configfile search search_label loopback linux gzio loadenv test echo boot reboot sleep squash4 minicmd serial terminal'
/**
 * Enables GRUB's serial console on BIOS machines. UEFI already writes to the serial port, so enabling the console there
 * would print each line twice.
 */
const SERIAL_CONSOLE_COMMANDS = 'serial --unit=0 --speed=115200\nterminal_output console serial\n'

export interface GrubBuildOptions {
  /**
   * The GRUB commands that load the main configuration file. Unlike that file, they cannot be changed by an OS upgrade.
   */
  readonly embeddedConfig: string
  /** Additional GRUB modules to embed, separated by spaces. */
  readonly modules: string
}

export interface GrubLocations {
  /** The first sector of the BIOS boot partition, where GRUB's core.img is written. */
  readonly core: number
  /** The EFI system partition, with its offset and size in bytes. */
  readonly efi: { readonly at: number; readonly size: number; readonly label: string }
}

/** Returns the name of the fallback boot loader in EFI/BOOT (UEFI specification, section 3.5.1.1). */
export const uefiBootFileName = (arch: Architecture): string =>
  `BOOT${BOOT_ARCHITECTURES[arch].suffix.toUpperCase()}.EFI`

export async function installGrub(
  disk: string,
  workDirectory: string,
  { core: coreSector, efi }: GrubLocations,
  bootLoaders: BootLoaders,
  grub: GrubBuildOptions,
): Promise<void> {
  const stagingDirectory = await mkdtemp(join(workDirectory, 'grub-'))
  await writeUefiFiles(join(stagingDirectory, 'EFI'), bootLoaders, grub)

  const volume = ['-i', `${disk}@@${efi.at}`]
  const geometry = ['-T', String(efi.size / 512), '-h', '255', '-s', '63']
  await runDiskTool('mformat', [...volume, '-F', ...geometry, '-v', efi.label, '::'])
  await runDiskTool('mcopy', [...volume, '-s', join(stagingDirectory, 'EFI'), '::/'])

  if (!BOOT_ARCHITECTURES[bootLoaders.arch].hasBios) return
  const coreImagePath = join(stagingDirectory, 'core.img')
  await makeGrub(coreImagePath, BIOS_PLATFORM, bootLoaders, grub)
  await installForBios(disk, grubModulesDirectory(BIOS_PLATFORM, bootLoaders), coreImagePath, coreSector)
}

async function writeUefiFiles(
  folder: string,
  bootLoaders: BootLoaders,
  grub: GrubBuildOptions,
): Promise<void> {
  const { arch, signed } = bootLoaders
  const { uefi, suffix } = BOOT_ARCHITECTURES[arch]
  const bootDirectory = join(folder, 'BOOT')
  await mkdir(bootDirectory, { recursive: true })
  if (signed === null) return makeGrub(join(bootDirectory, uefiBootFileName(arch)), uefi, bootLoaders, grub)

  // shim looks for GRUB and MokManager in its own directory, under these names.
  await writeFile(join(bootDirectory, uefiBootFileName(arch)), signed.shim)
  await writeFile(join(bootDirectory, `grub${suffix}.efi`), signed.grub)
  if (signed.mokManager !== null) await writeFile(join(bootDirectory, `mm${suffix}.efi`), signed.mokManager)

  // Find the directory under /EFI whose name is compiled into the signed GRUB, such as `debian`, and put grub.cfg
  // there. Otherwise GRUB would search all drives for the distribution's installer, and might boot that installer.
  const vendor = /\0\/EFI\/([\w-]+)\0/.exec(signed.grub.toString('latin1'))?.[1] ?? 'BOOT'
  await mkdir(join(folder, vendor), { recursive: true })
  await writeFile(join(folder, vendor, 'grub.cfg'), grub.embeddedConfig)
}

/** Builds an unsigned GRUB image. @param format a GRUB platform, or `i386-pc-pxe` */
export async function makeGrub(
  path: string,
  format: string,
  bootLoaders: BootLoaders,
  grub: GrubBuildOptions,
): Promise<void> {
  const platform = format.replace(/-pxe$/, '')
  const configPath = `${path}.cfg`
  await writeFile(
    configPath,
    `${platform === BIOS_PLATFORM ? SERIAL_CONSOLE_COMMANDS : ''}${grub.embeddedConfig}`,
  )

  const modules = `${BASE_MODULES} ${platform === BIOS_PLATFORM ? 'biosdisk' : 'all_video'} ${grub.modules}`
    .trim()
    .split(' ')
  const options = [
    '-O',
    format,
    '-d',
    grubModulesDirectory(platform, bootLoaders),
    '-o',
    path,
    '-c',
    configPath,
    '-p',
    '/grub',
  ]
  await runDiskTool('grub-mkimage', [...options, ...modules])
  await rm(configPath)
}

const grubModulesDirectory = (platform: string, { modules }: BootLoaders): string =>
  modules.get(platform) ?? join(GRUB_MODULES, platform)

/**
 * Replaces grub-bios-setup, which needs root and a block device. Writes boot.img to the first sector and core.img to
 * its partition, and patches each with the next sector to load (GRUB: include/grub/i386/pc/boot.h).
 */
async function installForBios(
  disk: string,
  modulesDirectory: string,
  corePath: string,
  sector: number,
): Promise<void> {
  const bootImage = readFileSync(join(modulesDirectory, 'boot.img'))
  bootImage.writeBigUInt64LE(BigInt(sector), KERNEL_SECTOR_OFFSET)
  bootImage.writeUInt16LE(TWO_NOPS, DRIVE_CHECK_OFFSET)

  const coreImage = readFileSync(corePath)
  coreImage.writeBigUInt64LE(BigInt(sector + 1), BLOCK_LIST_OFFSET)

  await using file = await open(disk, 'r+')
  await file.write(bootImage, 0, BOOT_CODE_BYTES, 0)
  await file.write(coreImage, 0, coreImage.length, sector * 512)
}

const KERNEL_SECTOR_OFFSET = 0x5c
/**
 * The offset of a jump instruction in GRUB's boot.img. Overwriting the jump with NOPs enables GRUB's workaround for
 * BIOSes that report the wrong boot drive: GRUB then uses the first hard disk.
 */
const DRIVE_CHECK_OFFSET = 0x66
const TWO_NOPS = 0x9090
const BLOCK_LIST_OFFSET = 0x1f4
/** The size of the boot code in the MBR, which ends before the partition table. */
const BOOT_CODE_BYTES = 0x1b8
