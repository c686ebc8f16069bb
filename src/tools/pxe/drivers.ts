/**
 * The kernel modules, with firmware, by which a machine reaches its disks, network and keyboard, from the system that
 * it will get.
 */
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { findInode, namesIn } from '../../host/os/images/debugfs.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import { copyOut } from './copy-out.ts'

/** Many arm64 boards reach their disks through the last row. */
const WANTED = new RegExp(
  `^kernel/fs/efivarfs/|^kernel/drivers/(${[
    'ata|nvme|scsi|ufs|virtio|message|mmc|hv|xen|block/(virtio_blk|xen-blkfront)',
    'net/(ethernet|phy|mdio|pcs|hyperv|vmxnet3|usb|[^/]+$)',
    'usb/(common|core|host|storage|dwc2|dwc3)',
    'hid/(hid\\.ko|hid-(generic|apple|cherry|lenovo|logitech|microsoft|hyperv)|usbhid/usbhid)|input/(serio|keyboard/atkbd)',
    'phy|clk|reset|regulator|pinctrl|soc|mailbox|pci',
  ].join('|')})`,
)
/** Switches of data centres, with many megabytes of firmware each. */
const UNWANTED = /mlxsw|prestera/
const PACKED = /\.(gz|xz|zst)$/
const plain = (path: string): string => path.replace(PACKED, '')

/**
 * @param system image of a root file system
 * @param root where they go, as below a machine's root. It has no modules where the kernel has all drivers built in
 */
export async function addDrivers(system: string, root: string, kernel: string): Promise<void> {
  const release = await releaseOf(system, kernel)
  if (release === null) return
  const from = `/lib/modules/${release}`
  const to = join(root, 'lib/modules', release)
  await mkdir(to, { recursive: true })
  const lists = ['modules.dep', 'modules.alias', 'modules.softdep']
  await copyOut(
    system,
    lists.map((name) => [`${from}/${name}`, join(to, name)]),
  )
  const read = (name: string): Promise<string> => readFile(join(to, name), 'utf8').catch(() => '')
  const needs = needsIn(await read('modules.dep'), await read('modules.softdep'), await read('modules.alias'))
  const chosen = new Set<string>()
  for (const [path, others] of needs)
    if (WANTED.test(path) && !UNWANTED.test(path)) for (const each of [path, ...others]) chosen.add(each)
  for (const directory of new Set([...chosen].map(dirname)))
    await mkdir(join(to, directory), { recursive: true })
  await copyOut(
    system,
    [...chosen].map((path) => [`${from}/${path}`, join(to, path)]),
  )
  await unpack([...chosen].map((path) => join(to, path)))
  const firmware = new Set<string>()
  for (const path of chosen)
    for (const name of firmwareIn(await readFile(join(to, plain(path))))) firmware.add(name)
  await addFirmware(system, root, firmware)

  const rows = [...chosen].map((path) => `${plain(path)}: ${(needs.get(path) ?? []).map(plain).join(' ')}`)
  await writeFile(join(to, 'modules.dep'), `${rows.join('\n')}\n`)
  const names = new Set([...chosen].map(nameOf))
  const aliases = (await read('modules.alias')).split('\n')
  const ours = aliases.filter((line) => names.has(line.slice(line.lastIndexOf(' ') + 1)))
  await writeFile(join(to, 'modules.alias'), `${ours.join('\n')}\n`)
  await rm(join(to, 'modules.softdep'), { force: true })
}

/** The folder of this kernel's modules. */
async function releaseOf(system: string, kernel: string): Promise<string | null> {
  const releases = (await namesIn(system, '/lib/modules')).filter((name) => /^\d/.test(name))
  return releases.find((name) => basename(kernel).endsWith(name)) ?? releases.at(-1) ?? null
}

/** As the kernel calls it. */
const nameOf = (path: string): string =>
  basename(path)
    .replace(/\.ko(\.\w+)?$/, '')
    .replaceAll('-', '_')

/**
 * What has to be loaded before each module, the first last. busybox knows no soft dependencies, and without theirs some
 * network cards do not start: r8169 wants realtek. A soft dependency may name an alias: libcrc32c wants crc32c, which
 * is crc32c_generic.
 */
export function needsIn(dep: string, softdep: string, alias: string): ReadonlyMap<string, readonly string[]> {
  const hard = new Map(
    dep.split('\n').flatMap((line) => {
      const [path = '', others = ''] = line.split(':')
      return path === '' ? [] : [[path, others.split(' ').filter(Boolean)] as const]
    }),
  )
  const paths = new Map([...hard.keys()].map((path) => [nameOf(path), path]))
  const aliases = Map.groupBy(alias.matchAll(/^alias ([\w-]+) (\S+)$/gm), ([, name = '']) => nameOf(name))
  // Of several for one algorithm only the generic one loads on every processor.
  const modulesOf = (name: string): string[] => {
    const named = paths.has(name)
      ? [name]
      : (aliases.get(name) ?? []).map(([, , module = '']) => nameOf(module))
    const generic = named.filter((each) => each.endsWith('_generic'))
    return (generic.length > 0 ? generic : named).flatMap((each) => paths.get(each) ?? [])
  }
  const soft = new Map(
    [...softdep.matchAll(/^softdep (\S+) pre: ([^:\n]+?)(?: post:.*)?$/gm)].map(
      ([, name = '', others = '']) => [
        name.replaceAll('-', '_'),
        others.split(' ').flatMap((each) => modulesOf(nameOf(each))),
      ],
    ),
  )
  const first = (path: string): string[] =>
    (soft.get(nameOf(path)) ?? []).flatMap((each) => [each, ...(hard.get(each) ?? [])])
  return new Map(
    [...hard].map(([path, others]) => [path, [...new Set([...others, ...[path, ...others].flatMap(first)])]]),
  )
}

/** Leaves the files without their compression, and under their names without that. */
async function unpack(paths: readonly string[]): Promise<void> {
  // One process for all: Debian 13 has hundreds of such drivers.
  const input = paths.flatMap((path) => (path.endsWith('.xz') ? [`${path}\0`] : [])).join('')
  if (input !== '') await runDiskTool('xz', ['--decompress', '--force', '--files0'], { input })
  for (const path of paths.filter((each) => /\.(gz|zst)$/.test(each))) {
    const unpacked = path.endsWith('.gz') ? gunzipSync : zstdDecompressSync
    await writeFile(plain(path), unpacked(await readFile(path)))
    await rm(path)
  }
}

/** Modules name theirs in a section of texts that end with a zero. */
const firmwareIn = (module: Buffer): string[] =>
  [...module.toString('latin1').matchAll(/\0firmware=([\w./+-]+)(?=\0)/g)].map(([, name = '']) => name)

async function addFirmware(system: string, root: string, names: ReadonlySet<string>): Promise<void> {
  if (names.size === 0 || (await findInode(system, '/lib/firmware')) === null) return
  const to = join(root, 'lib/firmware')
  for (const name of names) await mkdir(join(to, dirname(name)), { recursive: true })
  const endings = ['', '.xz', '.zst']
  await copyOut(
    system,
    [...names].flatMap((name) => endings.map((end) => [`/lib/firmware/${name}${end}`, join(to, name + end)])),
  )
  await unpack((await readdir(to, { recursive: true })).map((name) => join(to, name)))
}
