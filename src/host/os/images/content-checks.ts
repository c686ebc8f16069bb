/** The checks of an OS image's files that `muster image finish`, disk builds and upgrades share. */
import type { Explanation } from '../../../core/base/problem.ts'
import { findMissingBinaries, SYSTEM_BINARIES } from './base-binaries.ts'
import { keepsUnlistedDirectories, missingSettings, readBootSettings, SLOTS_SCRIPT } from './boot-settings.ts'
import { filesUnder, findBinaryInImage, hasFile, type ImageFiles } from './image-files.ts'
import { accountWarnings, fileWarnings, LOCAL_DATA_DIRECTORIES } from './unused-content.ts'

export const formatFinding = ({ message, hint }: Explanation): string => `${message}: ${hint}`

export const FINISH_HINT = 'end the image’s Dockerfile with `RUN muster image finish`'

/** Finds an initrd that was made for another kernel, and therefore cannot load any driver. */
export async function checkStaleInitrd(files: ImageFiles): Promise<Explanation | null> {
  const readKernelRelease = async (link: string): Promise<string | undefined> =>
    /\/(?:vmlinuz|initrd\.img)-(\d[^/]*)$/.exec((await files.resolve(link)) ?? '')?.[1]

  if (!(await hasFile(files, SLOTS_SCRIPT))) return null
  const kernel = await readKernelRelease('/boot/vmlinuz')
  const initrd = await readKernelRelease('/boot/initrd')
  if (kernel === undefined || initrd === undefined || kernel === initrd) return null
  return { message: `the image’s kernel is ${kernel}, but its initrd is for ${initrd}`, hint: FINISH_HINT }
}

const PER_MACHINE_KEYS = {
  '/var/lib/muster/identity': 'muster’s keys',
  '/etc/ssh/ssh_host_rsa_key': 'SSH keys',
  '/etc/ssh/ssh_host_ecdsa_key': 'SSH keys',
  '/etc/ssh/ssh_host_ed25519_key': 'SSH keys',
} as const

/** Some checks exempt Kairos, which generates new keys and names on each machine. */
const isKairos = (files: ImageFiles): Promise<boolean> => hasFile(files, '/etc/kairos-release')

export async function checkSharedKeys(files: ImageFiles): Promise<Explanation | null> {
  if (await isKairos(files)) return null
  for (const [path, description] of Object.entries(PER_MACHINE_KEYS)) {
    if (!(await hasFile(files, path))) continue
    return {
      message: `the image has ${description} in ${path}, which all machines would share`,
      hint: 'remove those files when you build the image',
    }
  }
  return null
}

const ISCSI_INITIATOR_FILE = '/etc/iscsi/initiatorname.iscsi'

async function checkSharedInitiator(files: ImageFiles): Promise<Explanation | null> {
  // On Debian, the file may contain only `GenerateName=yes`.
  if (!/^InitiatorName=/m.test(await files.text(ISCSI_INITIATOR_FILE)) || (await isKairos(files))) return null
  return {
    message: `all machines would share the iSCSI initiator name in ${ISCSI_INITIATOR_FILE}`,
    hint: 'remove that file when you build the image',
  }
}

const DISPLAYED_NAMES_MAX = 5
const LOCAL_PROGRAM_DIRECTORIES = ['bin', 'sbin', 'libexec']

const containsFile = async (files: ImageFiles, path: string): Promise<boolean> =>
  (await filesUnder(files, path).next()).done !== true

async function checkHiddenPrograms(files: ImageFiles): Promise<Explanation | null> {
  const paths: string[] = []
  for (const name of (await files.names('/usr/local')).toSorted()) {
    const path = `/usr/local/${name}`
    if (LOCAL_PROGRAM_DIRECTORIES.includes(name) && (await files.isDirectory(path))) {
      paths.push(...(await files.names(path)).map((program) => `${path}/${program}`))
    } else if (!LOCAL_DATA_DIRECTORIES.includes(name) && (await containsFile(files, path))) {
      paths.push(path)
    }
  }
  if (paths.length === 0) return null

  const moreSuffix =
    paths.length > DISPLAYED_NAMES_MAX ? ` and ${paths.length - DISPLAYED_NAMES_MAX} more` : ''
  return {
    message: `machines would not see ${paths.slice(0, DISPLAYED_NAMES_MAX).join(', ')}${moreSuffix}, because their data partition is mounted on /usr/local`,
    hint: 'install programs under /usr or /opt instead',
  }
}

/** finish.sh writes this file. Images of earlier releases lack it, and need fewer programs. */
const FINISHED_MARKER = '/etc/cos/set-up.sha256'

async function checkRemovedPrograms(files: ImageFiles): Promise<Explanation | null> {
  const missing = (await hasFile(files, FINISHED_MARKER))
    ? await findMissingBinaries(files, SYSTEM_BINARIES)
    : []
  if (missing.length === 0) return null
  return {
    message: `the image lacks ${missing.join(', ')}, which muster’s services need`,
    hint: 'do not remove their packages in the Dockerfile',
  }
}

export async function contentFindings(files: ImageFiles): Promise<Explanation[]> {
  const checks = [
    checkStaleInitrd,
    checkSharedKeys,
    checkSharedInitiator,
    checkHiddenPrograms,
    checkRemovedPrograms,
  ]
  return (await Promise.all(checks.map((check) => check(files)))).filter((finding) => finding !== null)
}

/** Lists what is wrong with a new image, and what the machines would lose by upgrading to it. */
export async function upgradeWarnings(runningImage: ImageFiles, newImage: ImageFiles): Promise<string[]> {
  const warnings = (await contentFindings(newImage)).map(formatFinding)
  warnings.push(...(await fileWarnings(newImage)))
  if (!(await hasFile(runningImage, SLOTS_SCRIPT))) return warnings

  warnings.push(...(await accountWarnings(runningImage, newImage)))
  if (!(await hasFile(newImage, SLOTS_SCRIPT)) && !(await isKairos(newImage))) {
    warnings.push(`the new image lacks muster’s script for mounting A/B slots: ${FINISH_HINT}`)
  }

  const droppedSettings = missingSettings(
    await readBootSettings(runningImage),
    await readBootSettings(newImage),
  )
  warnings.push(...(await unmountedDirectoryWarnings(runningImage, newImage, droppedSettings.persistent)))
  if (droppedSettings.kernelArguments.length > 0) {
    warnings.push(`the new image drops these kernel arguments: ${droppedSettings.kernelArguments.join(' ')}`)
  }

  for (const name of await detectDistributions(runningImage)) {
    if ((await findBinaryInImage(newImage, name)) !== null) continue
    warnings.push(
      `the running image contains ${name}, but the new image does not: to add ${name}, name the new image in \`image.from\`, and run \`muster image build\``,
    )
  }
  return warnings
}

/** Names the persistent directories that the new image would not mount. It does not list those in `dropped`. */
async function unmountedDirectoryWarnings(
  runningImage: ImageFiles,
  newImage: ImageFiles,
  dropped: readonly string[],
): Promise<string[]> {
  const staysIn = (path: string): string => `its data stays in /usr/local/.state${path}`

  if (!(await keepsUnlistedDirectories(newImage))) {
    const losesVarLib =
      (await keepsUnlistedDirectories(runningImage)) && (await hasFile(newImage, SLOTS_SCRIPT))
    const paths = losesVarLib ? ['/var/lib', ...dropped] : dropped
    return paths.map(
      (path) =>
        `${path} is not persistent in the new image, and ${staysIn(path)}: install this release of muster in the image, and ${FINISH_HINT}`,
    )
  }

  const warnings: string[] = []
  for (const path of dropped) {
    // A boot can create mount points only in these two directories, because the others are read-only.
    if (/^\/(etc|var)\//.test(path) || (await newImage.isDirectory(path))) continue
    warnings.push(
      `the new image has no directory ${path}: ${staysIn(path)}, and returns with an image that lists the directory`,
    )
  }
  return warnings
}

/** Lists what the machines could lose by upgrading to an image that has not been downloaded yet. */
export async function unreadImageWarnings(runningImage: ImageFiles): Promise<string[]> {
  if (!(await hasFile(runningImage, SLOTS_SCRIPT))) return []

  const { persistent, kernelArguments } = await readBootSettings(runningImage)
  const atRisk = [
    ...(await detectDistributions(runningImage)),
    ...persistent.map((path) => `the persistent directory ${path}`),
    ...kernelArguments.map((arg) => `the kernel argument ${arg}`),
  ]

  if (atRisk.length === 0) return []
  return [
    `muster has not read the new image, and cannot tell whether it keeps ${atRisk.join(', ')}: to check, run \`muster upgrade --dry-run\` with the image’s file or registry reference`,
  ]
}

async function detectDistributions(files: ImageFiles): Promise<string[]> {
  const distributions: string[] = []
  for (const name of ['k3s', 'k0s']) if (await hasFile(files, `/usr/bin/${name}`)) distributions.push(name)
  return distributions
}
