/** Checks that machines can boot an operating system from a new disk, and run muster. */

import { SLOTS_SCRIPT } from '../../host/os/images/boot-settings.ts'
import {
  checkSharedKeys,
  contentFindings,
  FINISH_HINT,
  formatFinding,
} from '../../host/os/images/content-checks.ts'
import {
  findInode,
  imageHasPath,
  listImageDirectory,
  readImageFileHead,
} from '../../host/os/images/debugfs.ts'
import { filesInImage, IMAGE_BINARY_DIRECTORIES } from '../../host/os/images/image-files.ts'
import { parseElfArchitecture } from '../../host/os/images/inspect-image.ts'
import { fileWarnings } from '../../host/os/images/unused-content.ts'
import {
  type CloudConfig,
  findProviderPath,
  otherProviderProblem,
  PROVIDER_DIRECTORIES,
} from '../../host/os/kairos/other-provider.ts'
import { DiskError } from './errors.ts'

export interface SystemRequirements {
  /**
   * The k3s or k0s binary that the OS image must contain, or null if machines download it at run time. `path` is null
   * unless the user configured one.
   */
  readonly binary: { readonly name: string; readonly path: string | null } | null
  readonly cloudConfig: CloudConfig
  /** The cloud-config keys that are meant for other programs, such as `users`. */
  readonly otherKeys: readonly string[]
  /** Warnings about the OS settings in the cloud-config, such as `users`. They apply only to muster's Debian image. */
  readonly machineErrors: readonly string[]
  readonly files: readonly string[]
}

const EXAMPLE_DOCKERFILE = 'config/debian/Dockerfile'
/** The mount point of a machine's data partition. The mount hides any files that the OS image has there. */
const PERSISTENT_MOUNT = '/usr/local/'

/**
 * Checks that machines can boot the OS image and run muster in it. Throws if not, and returns any warnings.
 * @param arch the target CPU architecture, as a `process.arch` value
 */
export async function checkSystemRequirements(
  image: string,
  { binary, cloudConfig, otherKeys, machineErrors, files }: SystemRequirements,
  arch: string = process.arch,
): Promise<readonly string[]> {
  const isKairos = await hasFile(image, '/etc/kairos-release')
  await checkBootable(image, isKairos)

  if (isKairos) await refuseOtherProvider(image, cloudConfig)
  const warnings = binary === null ? [] : await requireKubernetesBinary(image, binary, arch)
  for (const path of files) {
    if ((await hasFile(image, path)) && !path.startsWith(PERSISTENT_MOUNT)) continue
    const reason = `the configuration refers to ${path}, but that file would be missing on the machines`
    throw unusableImage(
      reason,
      `put the file into the image, but not into ${PERSISTENT_MOUNT}, because the machine’s data partition is mounted over that directory. To keep a registry’s password out of the image, write its path relative to the cloud-config`,
    )
  }

  warnings.push(...(await contentFindings(filesInImage(image))).map(formatFinding))
  warnings.push(...(await fileWarnings(filesInImage(image))))

  if (otherKeys.length === 0 || isKairos) return warnings
  return [...warnings, ...(await otherKeyWarnings(image, otherKeys, machineErrors))]
}

const hasFile = async (image: string, path: string): Promise<boolean> =>
  (await findInode(image, path)) !== null

/** Throws unless the image has no shared keys, can mount its slots, and starts muster at boot. */
async function checkBootable(image: string, isKairos: boolean): Promise<void> {
  const sharedKeysProblem = await checkSharedKeys(filesInImage(image))
  if (sharedKeysProblem !== null) throw unusableImage(sharedKeysProblem.message, sharedKeysProblem.hint)

  if (!isKairos && !(await hasFile(image, SLOTS_SCRIPT))) {
    const hint = `${FINISH_HINT}, use ${EXAMPLE_DOCKERFILE} as a template, or build from a Kairos image`
    throw unusableImage(
      'its initrd lacks muster’s script for mounting A/B slots, and would not find the root file system',
      hint,
    )
  }

  if (!(await hasFile(image, '/usr/bin/muster'))) {
    const hint = `install muster below /usr, as ${isKairos ? 'config/kairos/Dockerfile' : EXAMPLE_DOCKERFILE} does`
    throw (await hasFile(image, `${PERSISTENT_MOUNT}bin/muster`))
      ? unusableImage(
          `muster is installed in ${PERSISTENT_MOUNT}bin, which the machine’s data partition hides once it is mounted`,
          hint,
        )
      : unusableImage('it does not contain muster', hint)
  }

  const serviceLinks = [
    '/etc/systemd/system/multi-user.target.wants/muster.service',
    '/etc/runlevels/default/muster',
  ]
  const linksExist = await Promise.all(serviceLinks.map((path) => imageHasPath(image, path)))
  if (!isKairos && !linksExist.includes(true)) {
    throw unusableImage(
      'the muster service is not enabled',
      'add `RUN systemctl enable muster` to the image’s Dockerfile',
    )
  }
}

/** Warns about the cloud-config keys that are not cluster settings, if this image would ignore or reject them. */
async function otherKeyWarnings(
  image: string,
  otherKeys: readonly string[],
  machineErrors: readonly string[],
): Promise<string[]> {
  if (await hasFile(image, '/usr/lib/muster/cloud-config')) {
    const buildOnlyKeys = otherKeys.filter((key) =>
      ['packages', 'image', 'install', 'grub_options'].includes(key),
    )
    return [...machineErrors, ...buildOnlyKeys.map((key) => `only \`muster image build\` reads \`${key}:\``)]
  }

  const hint = (await hasFile(image, '/usr/bin/cloud-init'))
    ? 'the image’s cloud-init does not read /oem, so put these settings into /var/lib/cloud/seed/nocloud in the image'
    : 'build accounts and settings into the image'
  return [`nothing in this system reads ${otherKeys.join(', ')} from the cloud-config: ${hint}`]
}

/** Rejects an image in which another Kairos provider acts on the cloud-config, because muster would not start. */
async function refuseOtherProvider(image: string, cloudConfig: CloudConfig): Promise<void> {
  const visibleDirectories = PROVIDER_DIRECTORIES.filter(
    (directory) => !`/${directory}/`.startsWith(PERSISTENT_MOUNT),
  )
  const paths = await Promise.all(
    visibleDirectories.map(async (directory) =>
      (await listImageDirectory(image, `/${directory}`)).map((name) => `${directory}/${name}`),
    ),
  )

  const provider = findProviderPath(cloudConfig, paths.flat())
  if (provider === null) return
  const { message, hint } = otherProviderProblem(provider)
  throw unusableImage(message, hint)
}

/** Checks that the OS image has a k3s or k0s binary for the target CPU architecture, and returns any warnings. */
async function requireKubernetesBinary(
  image: string,
  { name, path }: NonNullable<SystemRequirements['binary']>,
  targetArch: string,
): Promise<string[]> {
  const candidatePaths =
    path === null ? IMAGE_BINARY_DIRECTORIES.map((directory) => `${directory}/${name}`) : [path]
  const inode = (await Promise.all(candidatePaths.map((candidate) => findInode(image, candidate)))).find(
    (match) => match !== null,
  )

  if (inode != null && path?.startsWith(PERSISTENT_MOUNT) !== true) {
    const arch = parseElfArchitecture(await readImageFileHead(image, inode.path))
    if (arch === null || arch === targetArch) return []
    throw unusableImage(
      `${inode.path} is built for ${arch}, but the image is for ${targetArch}`,
      `put the ${name} binary for ${targetArch} into the image`,
    )
  }

  const searchedPaths = path ?? `${IMAGE_BINARY_DIRECTORIES.join(', ')}`
  if (name === 'k3s' && path === null) {
    return [
      `this OS image has no k3s (${searchedPaths}), so the machines need internet access or an offline bundle to get k3s`,
    ]
  }
  throw unusableImage(
    path?.startsWith(PERSISTENT_MOUNT) === true
      ? `the configuration expects ${name} at ${path}, but the machine’s data partition is mounted over that directory`
      : `it has no ${name} (${searchedPaths}), and the configuration specifies no download`,
    `put ${name} into /usr/bin in the image, and remove distribution.bin from the configuration. Alternatively, set distribution.version and distribution.download`,
  )
}

const unusableImage = (reason: string, hint: string): DiskError =>
  new DiskError('MUSTER_E_DISK_SYSTEM', `this OS image cannot be used to boot the machines: ${reason}`, hint)
