/** Installs GRUB on a disk image: the signed one behind its shim where the system has them, else one made here. */
import { readFileSync } from 'node:fs'
import { mkdir, mkdtemp, open, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { ARCHITECTURES, type Architecture, BIOS, type BootPrograms } from './boot-programs.ts'
import { GRUB_MODULES, runDiskTool } from './tools.ts'

/** Debian's signed GRUB has these too, and can load no others. */
const MODULES =
  'part_gpt ext2 normal configfile search search_label loopback linux gzio loadenv test echo boot reboot sleep squash4 minicmd serial terminal'
/** Not for UEFI, whose own console includes the serial port: every line would come twice. */
const SERIAL = 'serial --unit=0 --speed=115200\nterminal_output console serial\n'

export interface Grub {
  /** Its first commands, which lead to its configuration. Upgrades can change all else. */
  readonly early: string
  /** Besides the usual ones. */
  readonly modules: string
}

export interface GrubLocations {
  /** First sector of the BIOS boot partition. */
  readonly core: number
  /** In bytes. */
  readonly efi: { readonly at: number; readonly size: number; readonly label: string }
}

/** UEFI boots this file in EFI/BOOT of a disk that it does not know (section 3.5.1.1). */
export const uefiFileOf = (arch: Architecture): string =>
  `BOOT${ARCHITECTURES[arch].suffix.toUpperCase()}.EFI`

export async function installGrub(
  disk: string,
  work: string,
  { core, efi }: GrubLocations,
  programs: BootPrograms,
  grub: Grub,
): Promise<void> {
  const made = await mkdtemp(join(work, 'grub-'))
  await layUefiFiles(join(made, 'EFI'), programs, grub)
  const volume = ['-i', `${disk}@@${efi.at}`]
  const geometry = ['-T', String(efi.size / 512), '-h', '255', '-s', '63']
  await runDiskTool('mformat', [...volume, '-F', ...geometry, '-v', efi.label, '::'])
  await runDiskTool('mcopy', [...volume, '-s', join(made, 'EFI'), '::/'])
  if (!ARCHITECTURES[programs.arch].hasBios) return
  const program = join(made, 'core.img')
  await makeGrub(program, BIOS, programs, grub)
  await installForBios(disk, modulesFor(BIOS, programs), program, core)
}

async function layUefiFiles(folder: string, programs: BootPrograms, grub: Grub): Promise<void> {
  const { arch, signed } = programs
  const { uefi, suffix } = ARCHITECTURES[arch]
  const boot = join(folder, 'BOOT')
  await mkdir(boot, { recursive: true })
  if (signed === null) return makeGrub(join(boot, uefiFileOf(arch)), uefi, programs, grub)
  // shim looks for the other two beside itself, by these names.
  await writeFile(join(boot, uefiFileOf(arch)), signed.shim)
  await writeFile(join(boot, `grub${suffix}.efi`), signed.grub)
  if (signed.mokManager !== null) await writeFile(join(boot, `mm${suffix}.efi`), signed.mokManager)
  // A signed GRUB has its distribution's folder built in. If that is missing, it first searches all drives for the
  // distribution's installer, and would boot one.
  const vendor = /\0\/EFI\/([\w-]+)\0/.exec(signed.grub.toString('latin1'))?.[1] ?? 'BOOT'
  await mkdir(join(folder, vendor), { recursive: true })
  await writeFile(join(folder, vendor, 'grub.cfg'), grub.early)
}

/** Makes a GRUB that is not signed. @param format a platform, or `i386-pc-pxe` */
export async function makeGrub(
  path: string,
  format: string,
  programs: BootPrograms,
  grub: Grub,
): Promise<void> {
  const platform = format.replace(/-pxe$/, '')
  const config = `${path}.cfg`
  await writeFile(config, `${platform === BIOS ? SERIAL : ''}${grub.early}`)
  const modules = `${MODULES} ${platform === BIOS ? 'biosdisk' : 'all_video'} ${grub.modules}`
    .trim()
    .split(' ')
  const options = [
    '-O',
    format,
    '-d',
    modulesFor(platform, programs),
    '-o',
    path,
    '-c',
    config,
    '-p',
    '/grub',
  ]
  await runDiskTool('grub-mkimage', [...options, ...modules])
  await rm(config)
}

const modulesFor = (platform: string, { modules }: BootPrograms): string =>
  modules.get(platform) ?? join(GRUB_MODULES, platform)

/**
 * Does the work of grub-bios-setup, which wants root and a device: boot.img goes into the first sector,
 * core.img into its partition, and each names the next sector to load (grub: include/grub/i386/pc/boot.h).
 */
async function installForBios(disk: string, modules: string, core: string, sector: number): Promise<void> {
  const first = readFileSync(join(modules, 'boot.img'))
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
