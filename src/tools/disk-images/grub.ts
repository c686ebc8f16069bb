/** Installs GRUB on a disk image. */
import { readFileSync } from 'node:fs'
import { open, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { GRUB_MODULES, runDiskTool } from './tools.ts'

const MODULES =
  'part_gpt ext2 normal configfile search search_label loopback linux gzio loadenv test echo boot reboot sleep squash4 minicmd serial terminal'

interface Platform {
  readonly name: string
  readonly modules: string
  /** UEFI boots this from an unknown disk (section 3.5.1.1); null for BIOS. */
  readonly file: string | null
}
const BIOS: Platform = { name: 'i386-pc', modules: 'biosdisk', file: null }

export const PLATFORMS: Readonly<Record<string, readonly Platform[]>> = {
  x64: [BIOS, { name: 'x86_64-efi', modules: 'all_video', file: 'BOOTX64.EFI' }],
  arm64: [{ name: 'arm64-efi', modules: 'all_video', file: 'BOOTAA64.EFI' }],
}

/** Built into GRUB's program; upgrades can change all else. */
const EARLY = `serial --unit=0 --speed=115200
terminal_output console serial
search --no-floppy --set=root --label COS_STATE
configfile /grub.cfg
`

export interface GrubLocations {
  /** First sector of the BIOS boot partition. */
  readonly core: number
  /** In bytes. */
  readonly efi: { readonly at: number; readonly size: number }
}

interface Grub {
  readonly label: string
  readonly early: string
  readonly modules: string
}
const OF_MACHINES: Grub = { label: 'COS_GRUB', early: EARLY, modules: '' }

export async function installGrub(
  disk: string,
  work: string,
  { core, efi }: GrubLocations,
  platforms: readonly Platform[],
  grub = OF_MACHINES,
): Promise<void> {
  const early = join(work, 'early.cfg')
  await writeFile(early, grub.early)
  const volume = ['-i', `${disk}@@${efi.at}`]
  await runDiskTool('mformat', [
    ...volume,
    '-F',
    '-T',
    String(efi.size / 512),
    '-h',
    '255',
    '-s',
    '63',
    '-v',
    grub.label,
    '::',
  ])
  await runDiskTool('mmd', [...volume, '::/EFI', '::/EFI/BOOT'])
  for (const { name, modules, file } of platforms) {
    const made = join(work, file ?? 'core.img')
    const options = ['-O', name, '-o', made, '-c', early, '-p', '/grub']
    await runDiskTool('grub-mkimage', [...options, ...modulesOf(modules, grub.modules)])
    if (file === null) await installForBios(disk, made, core)
    else await runDiskTool('mcopy', [...volume, made, `::/EFI/BOOT/${file}`])
  }
}

export const modulesOf = (...more: readonly string[]): readonly string[] =>
  [MODULES, ...more].join(' ').split(' ').filter(Boolean)

/**
 * Does the work of grub-bios-setup, which wants root and a device: boot.img goes into the first sector,
 * core.img into its partition, and each names the next sector to load (grub: include/grub/i386/pc/boot.h).
 */
async function installForBios(disk: string, core: string, sector: number): Promise<void> {
  const first = readFileSync(join(GRUB_MODULES, BIOS.name, 'boot.img'))
  first.writeBigUInt64LE(BigInt(sector), KERNEL_SECTOR_AT)
  first.writeUInt16LE(NO_OPERATIONS, DRIVE_CHECK_AT)
  const rest = readFileSync(core)
  rest.writeBigUInt64LE(BigInt(sector + 1), BLOCK_LIST_AT)
  const file = await open(disk, 'r+')
  try {
    await file.write(first, 0, BOOT_CODE_BYTES, 0)
    await file.write(rest, 0, rest.length, sector * 512)
  } finally {
    await file.close()
  }
}
const KERNEL_SECTOR_AT = 0x5c
/**
 * This jump trusts the BIOS to name the boot disk, and some do not. Without it GRUB uses the first hard disk.
 */
const DRIVE_CHECK_AT = 0x66
const NO_OPERATIONS = 0x9090
const BLOCK_LIST_AT = 0x1f4
/** The partition table follows. */
const BOOT_CODE_BYTES = 0x1b8
