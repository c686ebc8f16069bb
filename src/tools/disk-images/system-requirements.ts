/** Checks that machines can boot an operating system from a new disk, and run muster. */

import { findInode, hasName, headOf, namesIn } from '../../host/os/images/debugfs.ts'
import { programArchitecture } from '../../host/os/images/inspect-image.ts'
import {
  type CloudConfig,
  DIRECTORIES,
  otherProviderProblem,
  providerFor,
} from '../../host/os/kairos/other-provider.ts'
import { DiskError } from './errors.ts'

export interface SystemRequirements {
  /** The binary that the image must contain, with its path if configured. Null if the machines download it. */
  readonly program: { readonly name: string; readonly path: string | null } | null
  readonly blocks: CloudConfig
  /** The cloud-config keys that are meant for other programs, such as `users`. */
  readonly others: readonly string[]
  /** Messages about the machine settings that muster's Debian image would skip as invalid. */
  readonly machineErrors: readonly string[]
  readonly files: readonly string[]
}

const EXAMPLE = 'config/debian/Dockerfile'
/** Machines mount their persistent partition here, which hides the image's files. */
const PERSISTENT_MOUNT = '/usr/local/'
const PROGRAM_DIRECTORIES = ['/usr/bin', '/usr/sbin', '/opt/bin']
/** Per-machine keys that an image must not contain, because all machines would share them. */
const PER_MACHINE_KEYS = {
  '/var/lib/muster/identity': 'muster’s keys',
  '/etc/ssh/ssh_host_rsa_key': 'SSH keys',
  '/etc/ssh/ssh_host_ecdsa_key': 'SSH keys',
  '/etc/ssh/ssh_host_ed25519_key': 'SSH keys',
} as const

/** Throws if the image is unusable, and returns warnings. @param arch the Node.js name of the target architecture */
export async function checkSystemRequirements(
  image: string,
  { program, blocks, others, machineErrors, files }: SystemRequirements,
  arch: string = process.arch,
): Promise<readonly string[]> {
  const has = async (path: string): Promise<boolean> => (await findInode(image, path)) !== null
  const isKairos = await has('/etc/kairos-release')
  // Skip the check for per-machine keys on Kairos, which regenerates them on each machine.
  for (const [path, what] of isKairos ? [] : Object.entries(PER_MACHINE_KEYS)) {
    if (await has(path))
      throw unusableImage(
        `it has ${what} in ${path}, which all machines would share`,
        `remove those files when you build the image`,
      )
  }
  if (!isKairos && !(await has('/etc/initramfs-tools/scripts/slots'))) {
    const how = `build the image as ${EXAMPLE} does, or from a Kairos image`
    throw unusableImage('its initrd does not mount slots, so it would not find its root file system', how)
  }
  if (!(await has('/usr/bin/muster'))) {
    const how = `install muster below /usr, as ${isKairos ? 'config/kairos/Dockerfile' : EXAMPLE} does`
    throw (await has(`${PERSISTENT_MOUNT}bin/muster`))
      ? unusableImage(
          `it has muster in ${PERSISTENT_MOUNT}bin, where the machine’s own partition hides it`,
          how,
        )
      : unusableImage('it does not contain muster', how)
  }
  const starts = [
    '/etc/systemd/system/multi-user.target.wants/muster.service',
    '/etc/runlevels/default/muster',
  ]
  const isStarted = await Promise.all(starts.map((path) => hasName(image, path)))
  if (!isKairos && !isStarted.includes(true))
    throw unusableImage(
      'nothing in it starts muster',
      'add `RUN systemctl enable muster` to the Dockerfile that builds it',
    )
  if (isKairos) await refuseOtherProvider(image, blocks)
  const warnings = program === null ? [] : await requireProgram(image, program, arch)
  for (const path of files) {
    if ((await has(path)) && !path.startsWith(PERSISTENT_MOUNT)) continue
    const why = `the configuration names ${path}, and machines would not find that file`
    throw unusableImage(
      why,
      `put the file into the image, but not into ${PERSISTENT_MOUNT}, where the machine’s own partition hides it`,
    )
  }
  // Only warn, because a shared initiator name affects only iSCSI users.
  if (!isKairos && (await namesInitiator(image)))
    warnings.push(
      `all machines would have the iSCSI name in ${INITIATOR}: remove that file when you build the image`,
    )
  if (others.length === 0 || isKairos) return warnings
  if (await has('/usr/lib/muster/cloud-config')) {
    const unread = others.filter((key) => key === 'packages' || key === 'image')
    return [
      ...warnings,
      ...machineErrors,
      ...unread.map((key) => `only \`muster image build\` reads \`${key}:\``),
    ]
  }
  const how = (await has('/usr/bin/cloud-init'))
    ? 'its cloud-init does not read /oem; put them into /var/lib/cloud/seed/nocloud of the image'
    : 'build accounts and settings into the image'
  return [...warnings, `nothing in this system reads ${others.join(', ')} from the cloud-config: ${how}`]
}

const INITIATOR = '/etc/iscsi/initiatorname.iscsi'

/** Whether the image has a fixed iSCSI initiator name. Debian's package may write only `GenerateName=yes`. */
async function namesInitiator(image: string): Promise<boolean> {
  const found = await findInode(image, INITIATOR)
  return found !== null && /^InitiatorName=/m.test(Buffer.from(await headOf(image, found.path)).toString())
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

/** Checks that the image has the required binary for the target architecture, and returns warnings. */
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
      `${found.path} is built for ${arch}, but its machines are ${wanted}`,
      `put the ${name} for ${wanted} into the image`,
    )
  }
  const where = path ?? `${PROGRAM_DIRECTORIES.join(', ')}`
  if (name === 'k3s' && path === null)
    return [`this system has no k3s (${where}), so its machines need the internet or a bundle to get it`]
  throw unusableImage(
    path?.startsWith(PERSISTENT_MOUNT) === true
      ? `the configuration expects ${name} at ${path}, where the machine’s own partition hides what the image has`
      : `it has no ${name} (${where}), and the configuration names no download`,
    `put ${name} into /usr/bin of the image, and remove distribution.bin from the configuration; or set version and download there`,
  )
}

const unusableImage = (why: string, hint: string): DiskError =>
  new DiskError('MUSTER_E_DISK_SYSTEM', `this OS image cannot be used to boot the machines: ${why}`, hint)
