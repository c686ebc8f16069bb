/** Copies the storage, network and keyboard drivers and their firmware from the OS image into the installer. */
import { readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { findInode, listImageDirectory } from '../../host/os/images/debugfs.ts'
import { runDiskTool } from '../disk-images/tools.ts'
import { extractFromImage, isPlainPath } from './copy-out.ts'

/**
 * Matches the kernel modules for the installer. Many arm64 boards need the platform drivers (phy, clk, …) to see disks.
 */
const INCLUDED_MODULES = new RegExp(
  `^kernel/fs/efivarfs/|^kernel/drivers/(${[
    'ata|nvme|scsi|ufs|virtio|message|mmc|hv|xen|block/(virtio_blk|xen-blkfront)',
    'net/(ethernet|phy|mdio|pcs|hyperv|vmxnet3|usb|[^/]+$)',
    'usb/(common|core|host|storage|dwc2|dwc3)',
    'hid/(hid\\.ko|hid-(generic|apple|cherry|lenovo|logitech|microsoft|hyperv)|usbhid/usbhid)|input/(serio|keyboard/atkbd)',
    'phy|clk|reset|regulator|pinctrl|soc|mailbox|pci',
  ].join('|')})`,
)
/** Excludes drivers for data centre switches, which each need many megabytes of firmware. */
const EXCLUDED_MODULES = /mlxsw|prestera/
const COMPRESSION_SUFFIX = /\.(gz|xz|zst)$/
const withoutCompressionSuffix = (path: string): string => path.replace(COMPRESSION_SUFFIX, '')

/**
 * Copies the kernel modules and firmware that the installer needs from the OS image.
 * @param systemImage the path of a root file system image
 * @param root the installer's root directory. Nothing is copied if the kernel has all drivers built in
 */
export async function addDrivers(systemImage: string, root: string, kernel: string): Promise<void> {
  const release = await findKernelRelease(systemImage, kernel)
  if (release === null) return

  const sourceDirectory = `/lib/modules/${release}`
  const targetDirectory = join(root, 'lib/modules', release)
  const indexFiles = ['modules.dep', 'modules.alias', 'modules.softdep']
  await extractFromImage(
    systemImage,
    indexFiles.map((name) => [`${sourceDirectory}/${name}`, join(targetDirectory, name)]),
  )

  const readIndex = (name: string): Promise<string> =>
    readFile(join(targetDirectory, name), 'utf8').catch(() => '')

  const dependenciesByModule = parseModuleDependencies(
    await readIndex('modules.dep'),
    await readIndex('modules.softdep'),
    await readIndex('modules.alias'),
  )
  const selectedModules = new Set<string>()
  for (const [path, dependencies] of dependenciesByModule) {
    if (INCLUDED_MODULES.test(path) && !EXCLUDED_MODULES.test(path)) {
      for (const modulePath of [path, ...dependencies]) selectedModules.add(modulePath)
    }
  }

  await extractFromImage(
    systemImage,
    [...selectedModules].map((path) => [`${sourceDirectory}/${path}`, join(targetDirectory, path)]),
  )
  await decompressFiles([...selectedModules].map((path) => join(targetDirectory, path)))

  const firmware = new Set<string>()
  for (const path of selectedModules) {
    for (const name of declaredFirmware(
      await readFile(join(targetDirectory, withoutCompressionSuffix(path))),
    )) {
      firmware.add(name)
    }
  }
  await addFirmware(systemImage, root, firmware)

  // Rewrite the module indexes, so that they list only the copied modules.
  const rows = [...selectedModules].map(
    (path) =>
      `${withoutCompressionSuffix(path)}: ${(dependenciesByModule.get(path) ?? []).map(withoutCompressionSuffix).join(' ')}`,
  )
  await writeFile(join(targetDirectory, 'modules.dep'), `${rows.join('\n')}\n`)

  const names = new Set([...selectedModules].map(moduleName))
  const aliases = (await readIndex('modules.alias')).split('\n')
  const selectedAliases = aliases.filter((line) => names.has(line.slice(line.lastIndexOf(' ') + 1)))
  await writeFile(join(targetDirectory, 'modules.alias'), `${selectedAliases.join('\n')}\n`)
  await rm(join(targetDirectory, 'modules.softdep'), { force: true })
}

/** Returns the name of the kernel's directory in /lib/modules. */
async function findKernelRelease(systemImage: string, kernel: string): Promise<string | null> {
  const releases = (await listImageDirectory(systemImage, '/lib/modules')).filter((name) => /^\d/.test(name))
  return releases.find((name) => basename(kernel).endsWith(name)) ?? releases.at(-1) ?? null
}

/** Converts a module's path to the name that the kernel uses for the module. */
const moduleName = (path: string): string =>
  basename(path)
    .replace(/\.ko(\.\w+)?$/, '')
    .replaceAll('-', '_')

/**
 * Returns each module's dependencies in reverse load order. Soft dependencies are included, because busybox ignores
 * them and some drivers need them (r8169 needs realtek). A soft dependency may be an alias: libcrc32c needs crc32c,
 * which resolves to crc32c_generic.
 */
export function parseModuleDependencies(
  modulesDep: string,
  softdep: string,
  alias: string,
): ReadonlyMap<string, readonly string[]> {
  const hardDependencies = new Map(
    modulesDep.split('\n').flatMap((line) => {
      const [path = '', dependencies = ''] = line.split(':')
      return path === '' ? [] : [[path, dependencies.split(' ').filter(Boolean)] as const]
    }),
  )
  const pathsByName = new Map([...hardDependencies.keys()].map((path) => [moduleName(path), path]))
  const aliases = Map.groupBy(alias.matchAll(/^alias ([\w-]+) (\S+)$/gm), ([, name = '']) => moduleName(name))

  // If several modules implement an algorithm, prefer the generic module, which loads on every CPU.
  const findModules = (name: string): string[] => {
    const candidates = pathsByName.has(name)
      ? [name]
      : (aliases.get(name) ?? []).map(([, , module = '']) => moduleName(module))
    const generic = candidates.filter((candidate) => candidate.endsWith('_generic'))
    return (generic.length > 0 ? generic : candidates).flatMap(
      (candidate) => pathsByName.get(candidate) ?? [],
    )
  }

  const softDependencies = new Map(
    [...softdep.matchAll(/^softdep (\S+) pre: ([^:\n]+?)(?: post:.*)?$/gm)].map(
      ([, name = '', dependencies = '']) => [
        name.replaceAll('-', '_'),
        dependencies.split(' ').flatMap((dependency) => findModules(moduleName(dependency))),
      ],
    ),
  )

  const listSoftDependencies = (path: string): string[] =>
    (softDependencies.get(moduleName(path)) ?? []).flatMap((modulePath) => [
      modulePath,
      ...(hardDependencies.get(modulePath) ?? []),
    ])

  return new Map(
    [...hardDependencies].map(([path, dependencies]) => [
      path,
      [...new Set([...dependencies, ...[path, ...dependencies].flatMap(listSoftDependencies)])],
    ]),
  )
}

/** Decompresses the files in place, and removes their compression suffixes. */
async function decompressFiles(files: readonly string[]): Promise<void> {
  // Use a single xz process, because Debian 13 has hundreds of compressed modules.
  const input = files.flatMap((path) => (path.endsWith('.xz') ? [`${path}\0`] : [])).join('')
  if (input !== '') await runDiskTool('xz', ['--decompress', '--force', '--files0'], { input })

  for (const path of files.filter((file) => /\.(gz|zst)$/.test(file))) {
    const decompress = path.endsWith('.gz') ? gunzipSync : zstdDecompressSync
    await writeFile(withoutCompressionSuffix(path), decompress(await readFile(path)))
    await rm(path)
  }
}

/** Lists the firmware files that a kernel module declares in its NUL-terminated modinfo strings. */
const declaredFirmware = (module: Buffer): string[] =>
  [...module.toString('latin1').matchAll(/\0firmware=([\w./+-]+)(?=\0)/g)]
    .map(([, name = '']) => name)
    .filter(isPlainPath)

async function addFirmware(systemImage: string, root: string, names: ReadonlySet<string>): Promise<void> {
  if (names.size === 0 || (await findInode(systemImage, '/lib/firmware')) === null) return

  const targetDirectory = join(root, 'lib/firmware')
  const suffixes = ['', '.xz', '.zst']
  await extractFromImage(
    systemImage,
    [...names].flatMap((name) =>
      suffixes.map((suffix) => [`/lib/firmware/${name}${suffix}`, join(targetDirectory, name + suffix)]),
    ),
  )
  await decompressFiles(
    (await readdir(targetDirectory, { recursive: true })).map((name) => join(targetDirectory, name)),
  )
}
