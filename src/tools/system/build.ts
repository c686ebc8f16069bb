/** Builds the root file system for `muster image build`, with Debian, muster and k3s. */
import { existsSync, readFileSync } from 'node:fs'
import { chmod, mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import { formatMebibytes, freeBytes } from '../../host/base/files/free-space.ts'
import { DiskError } from '../disk-images/errors.ts'
import type { MissingDependency } from '../disk-images/tools.ts'
import { prepareFileInImage } from './add-boot-settings.ts'
import { CPU_ARCHITECTURES, type DebianArchitecture, hostDebianArchitecture } from './architectures.ts'
import { installBinary, installMuster } from './install-muster.ts'
import { fetchKubernetesBinary, type KubernetesSource, probeKubernetesVersion } from './kubernetes.ts'
import { DEBIAN_KEYRING, type DebianOptions, makeDebian } from './mmdebstrap.ts'
import { canReuseRunningNode, provideNodeBinary } from './node.ts'

/** The temporary space for a build: the root file system, downloaded packages, and copies of muster and k3s. */
const WORK_DIRECTORY_BYTES = 2.5 * 1024 ** 3

export interface SystemOptions extends Omit<DebianOptions, 'overlayDirectory'> {
  /** The path of the running muster entry script. */
  readonly entryScript: string
  /** Where to get k3s or k0s, or null if the cloud-config points to a binary in the image. */
  readonly kubernetes: KubernetesSource | null
  /** The directory for temporary build files. */
  readonly temporaryDirectory: string
  onBytes(bytes: number, size: number | null): void
}

/** Returns the binaries that a build requires, each with its Debian package. */
export const buildTools = (arch: DebianArchitecture): Readonly<Record<string, string>> => ({
  mmdebstrap: 'mmdebstrap',
  unshare: 'util-linux',
  ...(!canReuseRunningNode(arch) && { npm: 'npm' }),
})

export const missingKeyring = (): MissingDependency[] =>
  existsSync(DEBIAN_KEYRING) ? [] : [{ what: 'Debian’s keys', package: 'debian-archive-keyring' }]

export function missingEmulator(arch: DebianArchitecture): MissingDependency[] {
  const { qemu } = CPU_ARCHITECTURES[arch]
  const handler = `/proc/sys/fs/binfmt_misc/qemu-${qemu}`
  // With the binfmt_misc flag F, the kernel keeps the emulator open, so it need not exist in the chroot.
  const isEmulated = existsSync(handler) && /^enabled$.*^flags: \w*F/ms.test(readFileSync(handler, 'utf8'))
  return arch === hostDebianArchitecture() || isEmulated
    ? []
    : [{ what: `an emulator for ${arch} in binfmt_misc`, package: 'qemu-user-static' }]
}

/** Builds a root file system, passes its path to `use`, and deletes it afterwards. */
export function withBuiltSystem<T>(options: SystemOptions, use: (root: string) => Promise<T>): Promise<T> {
  const { arch, kubernetes, signal, onStep } = options
  return withWorkDirectory(options.temporaryDirectory, WORK_DIRECTORY_BYTES, async (workDirectory) => {
    const addedFiles = join(workDirectory, 'added')
    // Download Kubernetes before the slow Debian build, so that a failed download is reported without a long wait.
    const binary =
      kubernetes && (await fetchKubernetesBinary(arch, kubernetes, { ...options, workDirectory }))
    if (binary) await installBinary(binary, join(addedFiles, 'usr/bin', kubernetes.cluster.distribution))

    onStep(canReuseRunningNode(arch) ? 'taking muster from this computer' : `downloading Node for ${arch}`)
    await installBinary(
      await provideNodeBinary(arch, workDirectory, signal),
      join(addedFiles, 'usr/lib/muster/node'),
    )
    await installMuster(options.entryScript, join(addedFiles, 'usr'), signal)

    const root = join(workDirectory, 'root')
    await makeDebian(root, { ...options, overlayDirectory: addedFiles })
    if (binary) await probeKubernetesVersion(root, kubernetes.cluster.distribution, signal)

    await rm(addedFiles, { recursive: true })
    return await use(root)
  })
}

/** Adds k3s or k0s to a system that muster did not build. Returns false if the settings name nothing to add. */
export function addKubernetes(
  root: string,
  source: KubernetesSource,
  options: SystemOptions,
): Promise<boolean> {
  const { distribution } = source.cluster
  // The download checks its own space.
  return withWorkDirectory(options.temporaryDirectory, 0, async (workDirectory) => {
    const binary = await fetchKubernetesBinary(options.arch, source, { ...options, workDirectory })
    if (binary === null) return false

    await installBinary(binary, await prepareFileInImage(root, `/usr/bin/${distribution}`))
    await probeKubernetesVersion(root, distribution, options.signal)
    return true
  })
}

async function withWorkDirectory<T>(
  folder: string,
  requiredBytes: number,
  use: (workDirectory: string) => Promise<T>,
): Promise<T> {
  const workDirectory = await makeWorkDirectory(folder, requiredBytes)
  try {
    return await use(workDirectory)
  } finally {
    // Retry the deletion, because after Ctrl-C some build processes may still be writing to the directory.
    await rm(workDirectory, { recursive: true, force: true, maxRetries: 5 })
  }
}

async function makeWorkDirectory(folder: string, requiredBytes: number): Promise<string> {
  const hint = 'choose another directory with `sudo TMPDIR=FOLDER …`'

  const throwUnusable = (error: unknown): never => {
    throw new DiskError(
      'MUSTER_E_DISK_FILE',
      `cannot use ${folder} as the build directory: ${errorText(error)}`,
      hint,
    )
  }

  const availableBytes = await freeBytes(folder).catch(throwUnusable)
  if (availableBytes < requiredBytes) {
    throw new DiskError(
      'MUSTER_E_DISK_SPACE',
      `${folder} has ${formatMebibytes(availableBytes)} free, but the build needs ${formatMebibytes(requiredBytes)}`,
      `free up disk space in that directory, or ${hint}`,
    )
  }

  const workDirectory = await mkdtemp(join(folder, 'muster-system-')).catch(throwUnusable)
  // apt downloads as an unprivileged user, who must be able to enter this directory.
  await chmod(workDirectory, 0o711)
  return workDirectory
}
