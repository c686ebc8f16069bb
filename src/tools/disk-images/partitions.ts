/** Writes a disk image in the Kairos layout, without mounts, loop devices or root. */
import { mkdir, open, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { GRUB_CONFIG } from '../../host/os/engines/kairos/grub-config.ts'
import { formatEnvBlock } from '../../host/os/engines/kairos/grub-env.ts'
import type { BootLoaders } from './boot-loaders.ts'
import { type GrubBuildOptions, installGrub } from './grub.ts'
import { runDiskTool } from './tools.ts'

const MIB = 1024 * 1024
const SECTORS_PER_MIB = MIB / 512

/** GPT partition type GUIDs, from UEFI section 5.3.3 and systemd's Discoverable Partitions Specification. */
const PARTITION_TYPES = {
  bios: '21686148-6449-6E6F-744E-656564454649',
  efi: 'C12A7328-F81F-11D2-BA4B-00A0C93EC93B',
  linux: '0FC63DAF-8483-4772-8E79-3D69D8477DE4',
} as const

/** The ext4 partitions in disk order. The last partition grows to fill a larger disk. */
const EXT4_PARTITIONS = ['oem', 'recovery', 'state', 'persistent'] as const
type Ext4Partition = (typeof EXT4_PARTITIONS)[number]

export type PartitionTrees = Readonly<Record<Ext4Partition, string>>
/** The size of each partition in MiB. */
export type PartitionSizes = Readonly<Record<Ext4Partition, number>>

const BIOS_MIB = 1
/** The size of the EFI partition, which must be large enough for FAT32. */
const EFI_MIB = 64
/** The space reserved for the GPT at each end of the disk. */
const GPT_MIB = 1

/**
 * The ext4 features are listed explicitly, because the host's mke2fs.conf may enable more, as on Debian 13. GRUB before
 * 2.12 cannot read `metadata_csum_seed`, and e2fsprogs before 1.47 (RHEL 9, Ubuntu 22.04) can neither repair nor grow a
 * file system with `orphan_file`.
 */
const EXT4_FEATURES =
  'none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum'
const MKE2FS_OPTIONS = [
  '-t',
  'ext4',
  '-b',
  '4096',
  '-I',
  '256',
  '-i',
  '16384',
  '-m',
  '0',
  '-O',
  EXT4_FEATURES,
]
/** The journal size of each partition in MiB, chosen by its expected write load. */
const JOURNAL_MIB: Readonly<Record<Ext4Partition, number>> = {
  oem: 4,
  recovery: 16,
  state: 16,
  persistent: 64,
}
/** The mke2fs option that reserves enough metadata to grow the data file system to 8 TiB while it is mounted. */
const ONLINE_RESIZE_OPTION = `,resize=${2 ** 31}`

const GRUB_OPTIONS: GrubBuildOptions = {
  embeddedConfig: 'search --no-floppy --set=root --label COS_STATE\nconfigfile /grub.cfg\n',
  modules: '',
}

export async function makePartitionTrees(workDirectory: string): Promise<PartitionTrees> {
  const treePath = (name: Ext4Partition): string => join(workDirectory, name)
  const trees = {
    oem: treePath('oem'),
    recovery: treePath('recovery'),
    state: treePath('state'),
    persistent: treePath('persistent'),
  }

  for (const tree of [trees.oem, join(trees.recovery, 'cOS'), join(trees.state, 'cOS'), trees.persistent]) {
    await mkdir(tree, { recursive: true })
  }

  await writeFile(join(trees.state, 'grub.cfg'), GRUB_CONFIG)
  await writeFile(join(trees.state, 'boot_assessment'), formatEnvBlock(new Map()))
  await writeFile(join(trees.oem, 'grubenv'), formatEnvBlock(new Map()))
  return trees
}

export const diskBytes = (sizes: PartitionSizes): number =>
  (2 * GPT_MIB + BIOS_MIB + EFI_MIB + EXT4_PARTITIONS.reduce((sum, name) => sum + sizes[name], 0)) * MIB

interface DiskContents {
  readonly trees: PartitionTrees
  readonly sizes: PartitionSizes
  readonly bootLoaders: BootLoaders
  readonly workDirectory: string
  readonly signal?: AbortSignal
}

export async function writeDiskImage(
  path: string,
  { trees, sizes, bootLoaders, workDirectory, signal }: DiskContents,
): Promise<void> {
  const file = await open(path, 'wx', 0o600)
  await file.truncate(diskBytes(sizes)).finally(() => file.close())

  const table = ['label: gpt', 'unit: sectors']
  let nextStartMib = GPT_MIB

  /** Appends a partition to the table, and returns its start in MiB. */
  const addPartition = (name: string, sizeMib: number, type: string): number => {
    const startMib = nextStartMib
    table.push(
      `start=${startMib * SECTORS_PER_MIB}, size=${sizeMib * SECTORS_PER_MIB}, type=${type}, name=${name}`,
    )
    nextStartMib += sizeMib
    return startMib
  }

  const coreSector = addPartition('bios', BIOS_MIB, PARTITION_TYPES.bios) * SECTORS_PER_MIB
  // GRUB's installation takes this partition's offset (`at`) and size in bytes.
  const efi = {
    at: addPartition('efi', EFI_MIB, PARTITION_TYPES.efi) * MIB,
    size: EFI_MIB * MIB,
    label: 'COS_GRUB',
  }
  // For the ext4 partitions, `at` is the start in MiB.
  const ext4Partitions = EXT4_PARTITIONS.map((name) => ({
    name,
    at: addPartition(name, sizes[name], PARTITION_TYPES.linux),
  }))
  await runDiskTool('sfdisk', ['-q', '--no-reread', '--no-tell-kernel', path], {
    input: `${table.join('\n')}\n`,
  })

  for (const { name, at: startMib } of ext4Partitions) {
    const blockCount = sizes[name] * (MIB / 4096)
    const label = `COS_${name.toUpperCase()}`
    const extendedOptions = `offset=${startMib * MIB}${name === 'persistent' ? ONLINE_RESIZE_OPTION : ''}`
    const options = [
      ...MKE2FS_OPTIONS,
      '-J',
      `size=${JOURNAL_MIB[name]}`,
      '-E',
      extendedOptions,
      '-L',
      label,
      '-d',
      trees[name],
    ]
    await runDiskTool('mke2fs', ['-q', '-F', ...options, path, String(blockCount)], { signal })
  }

  await installGrub(path, workDirectory, { core: coreSector, efi }, bootLoaders, GRUB_OPTIONS)
}
