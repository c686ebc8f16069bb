/** Checks the partitions and files of a disk from `muster image make`, without booting it. */
import { statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { recordSchema } from '../../src/host/os/engines/kairos/record.ts'
import { uuidOfDigest } from '../../src/host/os/engines/kairos/superblock.ts'
import { type CommandResult, documentOf, run } from '../cli/run.ts'
import { TOKEN } from '../config/config-files.ts'
import { useSharedDirectory } from '../directories.ts'
import { machineTree } from '../host/os/images/containers.ts'

const CONFIG = `#cloud-config\nmuster:\n  token: ${TOKEN}\n  distribution: {kind: none}\n`

const DEBIAN_13 = `[defaults]
	base_features = sparse_super,large_file,filetype,resize_inode,dir_index,ext_attr
[fs_types]
	ext4 = {
		features = has_journal,extent,huge_file,flex_bg,metadata_csum,metadata_csum_seed,64bit,dir_nlink,extra_isize,orphan_file
	}
`

interface Made {
  readonly file: string
  readonly system: { readonly version: string; readonly digest: string }
  readonly bytes: number
}
const directory = useSharedDirectory('/var/tmp')
let disk: string
let made: Made
/** The byte offset of each partition, by partition name. */
let offsets: ReadonlyMap<string, number>

const make = (...more: readonly string[]): Promise<CommandResult> =>
  run(['image', 'make', join(directory, 'root'), join(directory, 'shop.yaml'), '--json', ...more])

beforeAll(async () => {
  machineTree(join(directory, 'root'))
  writeFileSync(join(directory, 'shop.yaml'), CONFIG, { mode: 0o600 })
  // Debian 13's mke2fs enables features that older versions of e2fsck do not support.
  writeFileSync(join(directory, 'mke2fs.conf'), DEBIAN_13)
  vi.stubEnv('MKE2FS_CONFIG', join(directory, 'mke2fs.conf'))
  disk = join(directory, 'shop.img')
  made = documentOf(await make('--output', disk)) as Made
  offsets = new Map((await partitions(disk)).map(({ name, start }) => [name, start * 512]))
})
afterAll(() => {
  vi.unstubAllEnvs()
})

interface Partition {
  readonly name: string
  readonly start: number
  readonly size: number
}
async function partitions(path: string): Promise<readonly Partition[]> {
  const { stdout } = await execa('sfdisk', ['--json', path])
  return (JSON.parse(stdout) as { partitiontable: { partitions: Partition[] } }).partitiontable.partitions
}
const read = async (partition: string, request: string): Promise<string> =>
  (await execa('debugfs', ['-R', request, `${disk}?offset=${offsets.get(partition)}`])).stdout

it('the disk image is a file with mode 0600 whose partitions are bios, efi, oem, recovery, state and persistent, in that order', () => {
  expect(made).toMatchObject({ file: disk, bytes: statSync(disk).size, system: { version: '1.2' } })
  expect(statSync(disk).mode & 0o777).toBe(0o600)
  expect([...offsets.keys()]).toEqual(['bios', 'efi', 'oem', 'recovery', 'state', 'persistent'])
})

it('the disk image uses only ext4 features that GRUB 2.06 and e2fsprogs 1.46 support', async () => {
  for (const name of ['oem', 'recovery', 'state', 'persistent']) {
    const features = /^Filesystem features: +(.*)$/m.exec(await read(name, 'stats -h'))?.[1]
    expect(features?.split(' ').sort()).toEqual(
      [
        ...['has_journal', 'ext_attr', 'resize_inode', 'dir_index', 'filetype', 'extent', '64bit', 'flex_bg'],
        ...['sparse_super', 'large_file', 'huge_file', 'dir_nlink', 'extra_isize', 'metadata_csum'],
      ].sort(),
    )
  }
})

it('the disk image records the digest of its OS image, and contains a cloud-config that only root can read', async () => {
  const record = recordSchema.parse(JSON.parse(await read('state', 'cat /muster/slots.json')))
  const uuid = uuidOfDigest(made.system.digest)
  expect(record.images).toEqual([{ uuid, digest: made.system.digest, version: '1.2' }])
  expect(await read('state', 'ls -p /cOS')).toContain('/active.img/')
  expect(await read('recovery', 'ls -p /cOS')).toContain('/recovery.img/')
  expect(await read('oem', 'cat /90_custom.yaml')).toBe(CONFIG.trimEnd())
  expect(await read('oem', 'stat /90_custom.yaml')).toMatch(/Mode: {2}0600[\s\S]*User: +0 /)
})

it('sfdisk can grow the disk image’s persistent partition to fill a larger disk', async () => {
  const larger = join(directory, 'larger.img')
  await execa('cp', ['--sparse=always', disk, larger])
  await execa('truncate', ['-s', '8G', larger])
  await execa('sfdisk', ['--quiet', '--no-reread', '--no-tell-kernel', '-N', '6', larger], { input: ', +\n' })
  const last = (await partitions(larger)).at(-1)
  expect(last?.name).toBe('persistent')
  expect(((last?.start ?? 0) + (last?.size ?? 0)) * 512).toBeGreaterThan(8 * 1024 ** 3 - 1024 ** 2)
})

it('`image make` fails and leaves no output file if the size in --slot is too small for the OS image', async () => {
  const output = join(directory, 'small.img')
  const ran = await make('--output', output, '--slot', '2MB')
  expect(ran.code).toBe(1)
  expect(ran.stderr).toMatch(/the operating system needs \d+ MiB, and --slot allows only 1/)
  const { stdout } = await execa('ls', [directory])
  expect(stdout).not.toContain('small.img')
})
