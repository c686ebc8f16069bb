/** Copies the storage, network and keyboard drivers and their firmware from the OS image into the installer. */
import { readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { findInode, namesIn } from '../../host/os/images/debugfs.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import { copyOut, isPlainPath } from './copy-out.ts'

/**
 * Matches the kernel modules for the installer. Many arm64 boards need the platform drivers (phy, clk, …) to see disks.
 */
const WANTED = new RegExp(
  `^kernel/fs/efivarfs/|^kernel/drivers/(${[
    'ata|nvme|scsi|ufs|virtio|message|mmc|hv|xen|block/(virtio_blk|xen-blkfront)',
    'net/(ethernet|phy|mdio|pcs|hyperv|vmxnet3|usb|[^/]+$)',
    'usb/(common|core|host|storage|dwc2|dwc3)',
    'hid/(hid\\.ko|hid-(generic|apple|cherry|lenovo|logitech|microsoft|hyperv)|usbhid/usbhid)|input/(serio|keyboard/atkbd)',
    'phy|clk|reset|regulator|pinctrl|soc|mailbox|pci',
  ].join('|')})`,
)
/** Excludes drivers for data centre switches, which each need many megabytes of firmware. */
const UNWANTED = /mlxsw|prestera/
const PACKED = /\.(gz|xz|zst)$/
const plain = (path: string): string => path.replace(PACKED, '')

/**
 * Copies the kernel modules and firmware that the installer needs from the OS image.
 * @param system the path of a root file system image
 * @param root the installer's root directory. Nothing is copied if the kernel has all drivers built in
 */
export async function addDrivers(system: string, root: string, kernel: string): Promise<void> {
  const release = await releaseOf(system, kernel)
  if (release === null) return
  const from = `/lib/modules/${release}`
  const to = join(root, 'lib/modules', release)
  const lists = ['modules.dep', 'modules.alias', 'modules.softdep']
  await copyOut(
    system,
    lists.map((name) => [`${from}/${name}`, join(to, name)]),
  )
  const read = (name: string): Promise<string> => readFile(join(to, name), 'utf8').catch(() => '')
  const needs = needsIn(await read('modules.dep'), await read('modules.softdep'), await read('modules.alias'))
  const chosen = new Set<string>()
  for (const [path, others] of needs) {
    if (WANTED.test(path) && !UNWANTED.test(path)) for (const each of [path, ...others]) chosen.add(each)
  }
  await copyOut(
    system,
    [...chosen].map((path) => [`${from}/${path}`, join(to, path)]),
  )
  await unpack([...chosen].map((path) => join(to, path)))
  const firmware = new Set<string>()
  for (const path of chosen) {
    for (const name of firmwareIn(await readFile(join(to, plain(path))))) firmware.add(name)
  }
  await addFirmware(system, root, firmware)

  const rows = [...chosen].map((path) => `${plain(path)}: ${(needs.get(path) ?? []).map(plain).join(' ')}`)
  await writeFile(join(to, 'modules.dep'), `${rows.join('\n')}\n`)
  const names = new Set([...chosen].map(nameOf))
  const aliases = (await read('modules.alias')).split('\n')
  const ours = aliases.filter((line) => names.has(line.slice(line.lastIndexOf(' ') + 1)))
  await writeFile(join(to, 'modules.alias'), `${ours.join('\n')}\n`)
  await rm(join(to, 'modules.softdep'), { force: true })
}

/** Returns the name of the kernel's directory in /lib/modules. */
async function releaseOf(system: string, kernel: string): Promise<string | null> {
  const releases = (await namesIn(system, '/lib/modules')).filter((name) => /^\d/.test(name))
  return releases.find((name) => basename(kernel).endsWith(name)) ?? releases.at(-1) ?? null
}

/** Converts a module's path to the name that the kernel uses for the module. */
const nameOf = (path: string): string =>
  basename(path)
    .replace(/\.ko(\.\w+)?$/, '')
    .replaceAll('-', '_')

/**
 * Returns each module's dependencies in reverse load order. Soft dependencies are included, because busybox ignores
 * them and some drivers need them (r8169 needs realtek). A soft dependency may be an alias: libcrc32c needs crc32c,
 * which resolves to crc32c_generic.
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

  // If several modules implement an algorithm, prefer the generic module, which loads on every CPU.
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

/** Decompresses the files in place, and removes their compression suffixes. */
async function unpack(paths: readonly string[]): Promise<void> {
  // Use a single xz process, because Debian 13 has hundreds of compressed modules.
  const input = paths.flatMap((path) => (path.endsWith('.xz') ? [`${path}\0`] : [])).join('')
  if (input !== '') await runDiskTool('xz', ['--decompress', '--force', '--files0'], { input })
  for (const path of paths.filter((each) => /\.(gz|zst)$/.test(each))) {
    const unpacked = path.endsWith('.gz') ? gunzipSync : zstdDecompressSync
    await writeFile(plain(path), unpacked(await readFile(path)))
    await rm(path)
  }
}

/** Lists the firmware files that a kernel module declares in its NUL-terminated modinfo strings. */
const firmwareIn = (module: Buffer): string[] =>
  [...module.toString('latin1').matchAll(/\0firmware=([\w./+-]+)(?=\0)/g)]
    .map(([, name = '']) => name)
    .filter(isPlainPath)

async function addFirmware(system: string, root: string, names: ReadonlySet<string>): Promise<void> {
  if (names.size === 0 || (await findInode(system, '/lib/firmware')) === null) return
  const to = join(root, 'lib/firmware')
  const endings = ['', '.xz', '.zst']
  await copyOut(
    system,
    [...names].flatMap((name) => endings.map((end) => [`/lib/firmware/${name}${end}`, join(to, name + end)])),
  )
  await unpack((await readdir(to, { recursive: true })).map((name) => join(to, name)))
}
