/** Builds bootable disks with small root images and Debian's cloud kernel, to test the OS slots in isolation. */
import { createHash } from 'node:crypto'
import {
  chmodSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { build } from 'esbuild'
import { execa } from 'execa'
import { makeFileSystem } from '../../src/host/os/images/file-system.ts'
import type { PreparedImage } from '../../src/host/os/slot-engine.ts'
import { makePartitionTrees, writeDiskImage } from '../../src/tools/disk-images/partitions.ts'
import { staticBusybox } from '../machines/busybox.ts'

const MIB = 1024 * 1024

/** Kernel modules in load order. ext4 is built in. */
const MODULES = ['virtio_ring', 'virtio', 'virtio_pci_legacy_dev', 'virtio_pci_modern_dev', 'virtio_pci']
const DRIVERS = [...MODULES, 'virtio_blk', 'loop']

export type RootImageKind = 'healthy' | 'panics' | 'without-kernel'

/** Files shared by all images of a run. */
export interface BootParts {
  readonly directory: string
  /** The directory with the kernel and the initrd. */
  readonly boot: string
  /** The directory with the unpacked kernel package. */
  readonly kernel: string
}

/** Gets the kernel from Debian's packages without installing it: the host's own kernel stays as it is. */
export async function gatherParts(directory: string): Promise<BootParts> {
  const boot = join(directory, 'boot')
  mkdirSync(boot, { recursive: true })
  const kernel = join(directory, 'kernel')
  mkdirSync(kernel, { recursive: true })
  const { stdout } = await execa('apt-cache', ['depends', 'linux-image-cloud-amd64'])
  const name = /Depends: (linux-image-\S+-cloud-amd64)/.exec(stdout)?.[1]
  if (name === undefined) throw new Error('Debian has no cloud kernel for amd64 here')
  await execa('apt-get', ['download', '-q', name], { cwd: kernel })
  const { stdout: files } = await execa('find', [kernel, '-name', '*.deb'])
  await execa('dpkg-deb', ['-x', files.trim(), kernel])
  const { stdout: image } = await execa('find', [join(kernel, 'boot'), '-name', 'vmlinuz-*'])
  copyFileSync(image.trim(), join(boot, 'vmlinuz'))
  await makeInitrd(kernel, join(boot, 'initrd'))
  return { directory, boot, kernel }
}

async function makeInitrd(kernel: string, path: string): Promise<void> {
  const tree = mkdtempSync(join(dirname(path), 'initrd-'))
  for (const name of ['bin', 'lib', 'proc', 'dev', 'sys', 'state', 'root']) mkdirSync(join(tree, name))
  copyFileSync(staticBusybox(), join(tree, 'bin/busybox'))
  for (const module of DRIVERS) {
    const { stdout } = await execa('find', [kernel, '-name', `${module}.ko`])
    const [found] = stdout.split('\n')
    if (found === undefined || found === '') throw new Error(`the kernel has no module ${module}`)
    copyFileSync(found, join(tree, 'lib', `${module}.ko`))
  }
  const script = readFileSync(join(import.meta.dirname, 'initrd-init.sh'), 'utf8')
  writeFileSync(join(tree, 'init'), script.replace('@DRIVERS@', DRIVERS.join(' ')), { mode: 0o755 })
  await execa('sh', ['-c', `find . | cpio --quiet -o -H newc | gzip -1 > ${path}`], { cwd: tree })
  rmSync(tree, { recursive: true })
}

/** Builds a root image whose version is `name`. */
export async function makeRootImage(
  parts: BootParts,
  name: string,
  kind: RootImageKind,
): Promise<PreparedImage> {
  const tree = join(parts.directory, `root-${name}`)
  for (const at of [
    'bin',
    'boot',
    'dev',
    'proc',
    'sys',
    'run',
    'tmp',
    'oem',
    'usr/local',
    'lib64',
    'lib',
    'sbin',
    'etc/cos',
  ]) {
    mkdirSync(join(tree, at), { recursive: true })
  }
  for (const file of kind === 'without-kernel' ? ['initrd'] : ['vmlinuz', 'initrd']) {
    copyFileSync(join(parts.boot, file), join(tree, 'boot', file))
  }
  copyFileSync(staticBusybox(), join(tree, 'bin/busybox'))
  for (const tool of ['sh', 'mount', 'umount', 'reboot', 'sync', 'stty', 'mkdir', 'ln', 'fsfreeze']) {
    await execa('ln', ['-sf', 'busybox', join(tree, 'bin', tool)])
  }
  await copyProgram('/sbin/tune2fs', join(tree, 'sbin'), tree)
  await copyLibraries(process.execPath, tree)
  const init = kind === 'panics' ? '#!/bin/sh\necho "this init ends"\nexit 1\n' : readGuestInit()
  writeFileSync(join(tree, 'init'), init, { mode: 0o755 })
  writeFileSync(join(tree, 'version'), `${name}\n`)
  writeFileSync(join(tree, 'boot/counted'), '')
  writeFileSync(join(tree, 'etc/os-release'), 'ID=lab\nPRETTY_NAME="A system for tests"\n')
  writeFileSync(join(tree, 'etc/cos/bootargs.cfg'), BOOTARGS)
  const path = join(parts.directory, `${name}.img`)
  await makeFileSystem(tree, path)
  const bytes = readFileSync(path)
  return {
    path,
    digest: createHash('sha256').update(bytes).digest('hex'),
    size: bytes.length,
    version: name,
    ref: null,
  }
}

/** Imitates bootargs.cfg of Kairos images, which reads a file from the image and uses GRUB's `$label` and `$img`. */
const BOOTARGS = `function forSystem {
    source (loop0)/etc/os-release
    if test $ID == "lab"; then
        set mine="selinux=0"
    fi
}
forSystem
set kernelcmd="console=tty1 console=ttyS0 root=LABEL=$label cos-img/filename=$img $mine"
`

const readGuestInit = (): string => readFileSync(join(import.meta.dirname, 'guest-init.sh'), 'utf8')

async function copyProgram(path: string, to: string, tree: string): Promise<void> {
  copyFileSync(path, join(to, basename(path)))
  await copyLibraries(path, tree)
}

/** Copies the ELF interpreter to the path that the program names, and all other libraries to /lib. */
export async function copyLibraries(path: string, tree: string): Promise<void> {
  const { stdout } = await execa('ldd', [path])
  for (const [, library = ''] of stdout.matchAll(/(\/\S+\.so\S*)/g)) {
    const to = library.startsWith('/lib64/ld-') ? join(tree, library) : join(tree, 'lib', basename(library))
    if (existsSync(to)) continue
    mkdirSync(dirname(to), { recursive: true })
    copyFileSync(library, to)
  }
}

/** @returns the path of a raw disk image with these slots */
export async function makeDisk(
  parts: BootParts,
  {
    active,
    passive,
    recovery,
    images,
    grubConfig,
  }: Record<'active' | 'passive' | 'recovery', PreparedImage> & {
    /** The images to copy to /usr/local/images in the guest, each as VERSION.img. */
    readonly images: readonly PreparedImage[]
    /** Replaces the current grub.cfg. */
    readonly grubConfig?: string
  },
): Promise<string> {
  const work = mkdtempSync(join(parts.directory, 'disk-'))
  const trees = await makePartitionTrees(work)
  if (grubConfig !== undefined) writeFileSync(join(trees.state, 'grub.cfg'), grubConfig)
  const local = trees.persistent
  await labelled(active, join(trees.state, 'cOS/active.img'), 'COS_ACTIVE')
  await labelled(passive, join(trees.state, 'cOS/passive.img'), 'COS_PASSIVE')
  await labelled(recovery, join(trees.recovery, 'cOS/recovery.img'), 'COS_SYSTEM')
  mkdirSync(join(local, 'images'))
  for (const image of images) copyFileSync(image.path, join(local, 'images', `${image.version}.img`))
  copyFileSync(process.execPath, join(local, 'node'))
  chmodSync(join(local, 'node'), 0o755)
  await build({
    entryPoints: [join(import.meta.dirname, 'guest.ts')],
    outfile: join(local, 'guest.mjs'),
    bundle: true,
    platform: 'node',
    format: 'esm',
    target: 'node26',
    logLevel: 'error',
    banner: {
      js: "import { createRequire } from 'node:module'\nconst require = createRequire(import.meta.url)",
    },
  })
  const image = Math.ceil(active.size / MIB)
  const sizes = {
    state: 4 * image + 64,
    recovery: image + 64,
    oem: 16,
    persistent: 320 + image * images.length,
  }
  const disk = join(work, 'disk.img')
  await writeDiskImage(disk, {
    trees,
    sizes,
    bootLoaders: { arch: 'x64', signed: null, modules: new Map() },
    workDirectory: work,
  })
  return disk
}

async function labelled(image: PreparedImage, to: string, label: string): Promise<void> {
  copyFileSync(image.path, to)
  await execa('tune2fs', ['-L', label, to])
}
