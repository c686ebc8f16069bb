/** Checks that machines can boot an operating system from a new disk, and run muster. */

import { SLOTS_SCRIPT } from '../../host/os/images/boot-settings.ts'
import { contentFindings, FINISH_HINT, findingText, sharedKeys } from '../../host/os/images/content-checks.ts'
import { findInode, hasName, headOf, namesIn } from '../../host/os/images/debugfs.ts'
import { filesInImage, PROGRAM_DIRECTORIES } from '../../host/os/images/image-files.ts'
import { programArchitecture } from '../../host/os/images/inspect-image.ts'
import { fileWarnings } from '../../host/os/images/not-carried.ts'
import {
  type CloudConfig,
  DIRECTORIES,
  otherProviderProblem,
  providerFor,
} from '../../host/os/kairos/other-provider.ts'
import { DiskError } from './errors.ts'

export interface SystemRequirements {
  /**
   * The k3s or k0s binary that the OS image must contain, or null if machines download it at run time. `path` is null
   * unless the user configured one.
   */
  readonly program: { readonly name: string; readonly path: string | null } | null
  readonly blocks: CloudConfig
  /** The cloud-config keys that are meant for other programs, such as `users`. */
  readonly others: readonly string[]
  /** Warnings about the OS settings in the cloud-config, such as `users`. They apply only to muster's Debian image. */
  readonly machineErrors: readonly string[]
  readonly files: readonly string[]
}

const EXAMPLE = 'config/debian/Dockerfile'
/** The mount point of a machine's data partition. The mount hides any files that the OS image has there. */
const PERSISTENT_MOUNT = '/usr/local/'

/**
 * Checks that machines can boot the OS image and run muster in it. Throws if not, and returns any warnings.
 * @param arch the target CPU architecture, as a `process.arch` value
 */
export async function checkSystemRequirements(
  image: string,
  { program, blocks, others, machineErrors, files }: SystemRequirements,
  arch: string = process.arch,
): Promise<readonly string[]> {
  const has = async (path: string): Promise<boolean> => (await findInode(image, path)) !== null
  const isKairos = await has('/etc/kairos-release')
  const keys = await sharedKeys(filesInImage(image))
  if (keys !== null) throw unusableImage(keys.message, keys.hint)
  if (!isKairos && !(await has(SLOTS_SCRIPT))) {
    const how = `${FINISH_HINT}, use ${EXAMPLE} as a template, or build from a Kairos image`
    throw unusableImage(
      'its initrd lacks muster’s script for mounting A/B slots, and would not find the root file system',
      how,
    )
  }
  if (!(await has('/usr/bin/muster'))) {
    const how = `install muster below /usr, as ${isKairos ? 'config/kairos/Dockerfile' : EXAMPLE} does`
    throw (await has(`${PERSISTENT_MOUNT}bin/muster`))
      ? unusableImage(
          `muster is installed in ${PERSISTENT_MOUNT}bin, which the machine’s data partition hides once it is mounted`,
          how,
        )
      : unusableImage('it does not contain muster', how)
  }
  const starts = [
    '/etc/systemd/system/multi-user.target.wants/muster.service',
    '/etc/runlevels/default/muster',
  ]
  const isStarted = await Promise.all(starts.map((path) => hasName(image, path)))
  if (!isKairos && !isStarted.includes(true)) {
    throw unusableImage(
      'the muster service is not enabled',
      'add `RUN systemctl enable muster` to the image’s Dockerfile',
    )
  }
  if (isKairos) await refuseOtherProvider(image, blocks)
  const warnings = program === null ? [] : await requireProgram(image, program, arch)
  for (const path of files) {
    if ((await has(path)) && !path.startsWith(PERSISTENT_MOUNT)) continue
    const why = `the configuration refers to ${path}, but that file would be missing on the machines`
    throw unusableImage(
      why,
      `put the file into the image, but not into ${PERSISTENT_MOUNT}, because the machine’s data partition is mounted over that directory. To keep a registry’s password out of the image, write its path relative to the cloud-config`,
    )
  }
  warnings.push(...(await contentFindings(filesInImage(image))).map(findingText))
  warnings.push(...(await fileWarnings(filesInImage(image))))
  if (others.length === 0 || isKairos) return warnings
  if (await has('/usr/lib/muster/cloud-config')) {
    const unread = others.filter((key) => ['packages', 'image', 'install', 'grub_options'].includes(key))
    return [
      ...warnings,
      ...machineErrors,
      ...unread.map((key) => `only \`muster image build\` reads \`${key}:\``),
    ]
  }
  const how = (await has('/usr/bin/cloud-init'))
    ? 'the image’s cloud-init does not read /oem, so put these settings into /var/lib/cloud/seed/nocloud in the image'
    : 'build accounts and settings into the image'
  return [...warnings, `nothing in this system reads ${others.join(', ')} from the cloud-config: ${how}`]
}

/** Rejects an image in which another Kairos provider acts on the cloud-config, because muster would not start. */
async function refuseOtherProvider(image: string, blocks: CloudConfig): Promise<void> {
  const seen = DIRECTORIES.filter((directory) => !`/${directory}/`.startsWith(PERSISTENT_MOUNT))
  const paths = await Promise.all(
    seen.map(async (at) => (await namesIn(image, `/${at}`)).map((name) => `${at}/${name}`)),
  )
  const other = providerFor(blocks, paths.flat())
  if (other === null) return
  const { message, hint } = otherProviderProblem(other)
  throw unusableImage(message, hint)
}

/** Checks that the OS image has a k3s or k0s binary for the target CPU architecture, and returns any warnings. */
async function requireProgram(
  image: string,
  { name, path }: NonNullable<SystemRequirements['program']>,
  wanted: string,
): Promise<string[]> {
  const places = path === null ? PROGRAM_DIRECTORIES.map((directory) => `${directory}/${name}`) : [path]
  const found = (await Promise.all(places.map((place) => findInode(image, place)))).find(
    (one) => one !== null,
  )
  if (found != null && path?.startsWith(PERSISTENT_MOUNT) !== true) {
    const arch = programArchitecture(await headOf(image, found.path))
    if (arch === null || arch === wanted) return []
    throw unusableImage(
      `${found.path} is built for ${arch}, but the image is for ${wanted}`,
      `put the ${name} binary for ${wanted} into the image`,
    )
  }
  const where = path ?? `${PROGRAM_DIRECTORIES.join(', ')}`
  if (name === 'k3s' && path === null) {
    return [
      `this OS image has no k3s (${where}), so the machines need internet access or an offline bundle to get k3s`,
    ]
  }
  throw unusableImage(
    path?.startsWith(PERSISTENT_MOUNT) === true
      ? `the configuration expects ${name} at ${path}, but the machine’s data partition is mounted over that directory`
      : `it has no ${name} (${where}), and the configuration specifies no download`,
    `put ${name} into /usr/bin in the image, and remove distribution.bin from the configuration. Alternatively, set distribution.version and distribution.download`,
  )
}

const unusableImage = (why: string, hint: string): DiskError =>
  new DiskError('MUSTER_E_DISK_SYSTEM', `this OS image cannot be used to boot the machines: ${why}`, hint)
