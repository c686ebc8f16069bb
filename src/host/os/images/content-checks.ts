/** The checks of an OS image's files that `muster image finish`, disk builds and upgrades share. */
import { missingSettings, readBootSettings, SLOTS_SCRIPT } from './boot-settings.ts'
import { findProgram, hasFile, type ImageFiles } from './image-files.ts'

export interface ContentFinding {
  readonly message: string
  readonly hint: string
}

export const findingText = ({ message, hint }: ContentFinding): string => `${message}: ${hint}`

export const FINISH_HINT = 'end the image’s Dockerfile with `RUN muster image finish`'

/** Finds an initrd that was made for another kernel, and therefore cannot load any driver. */
export async function staleInitrd(files: ImageFiles): Promise<ContentFinding | null> {
  const releaseOf = async (link: string): Promise<string | undefined> =>
    /\/(?:vmlinuz|initrd\.img)-(\d[^/]*)$/.exec((await files.resolve(link)) ?? '')?.[1]
  if (!(await hasFile(files, SLOTS_SCRIPT))) return null
  const [kernel, initrd] = [await releaseOf('/boot/vmlinuz'), await releaseOf('/boot/initrd')]
  if (kernel === undefined || initrd === undefined || kernel === initrd) return null
  return { message: `the image’s kernel is ${kernel}, but its initrd is for ${initrd}`, hint: FINISH_HINT }
}

const PER_MACHINE_KEYS = {
  '/var/lib/muster/identity': 'muster’s keys',
  '/etc/ssh/ssh_host_rsa_key': 'SSH keys',
  '/etc/ssh/ssh_host_ecdsa_key': 'SSH keys',
  '/etc/ssh/ssh_host_ed25519_key': 'SSH keys',
} as const

/** Kairos generates new keys and names on each machine. */
const isKairos = (files: ImageFiles): Promise<boolean> => hasFile(files, '/etc/kairos-release')

export async function sharedKeys(files: ImageFiles): Promise<ContentFinding | null> {
  if (await isKairos(files)) return null
  for (const [path, what] of Object.entries(PER_MACHINE_KEYS)) {
    if (!(await hasFile(files, path))) continue
    return {
      message: `the image has ${what} in ${path}, which all machines would share`,
      hint: 'remove those files when you build the image',
    }
  }
  return null
}

const INITIATOR = '/etc/iscsi/initiatorname.iscsi'

async function sharedInitiator(files: ImageFiles): Promise<ContentFinding | null> {
  // On Debian, the file may contain only `GenerateName=yes`.
  if (!/^InitiatorName=/m.test(await files.text(INITIATOR)) || (await isKairos(files))) return null
  return {
    message: `all machines would share the iSCSI initiator name in ${INITIATOR}`,
    hint: 'remove that file when you build the image',
  }
}

const NAMES_SHOWN = 5

async function hiddenPrograms(files: ImageFiles): Promise<ContentFinding | null> {
  const paths: string[] = []
  for (const directory of ['/usr/local/bin', '/usr/local/sbin', '/usr/local/libexec'])
    paths.push(...(await files.names(directory)).map((name) => `${directory}/${name}`))
  if (paths.length === 0) return null
  const more = paths.length > NAMES_SHOWN ? ` and ${paths.length - NAMES_SHOWN} more` : ''
  return {
    message: `machines would not see ${paths.slice(0, NAMES_SHOWN).join(', ')}${more}, because their data partition is mounted on /usr/local`,
    hint: 'install programs in /usr/bin',
  }
}

export async function contentFindings(files: ImageFiles): Promise<ContentFinding[]> {
  const checks = [staleInitrd, sharedKeys, sharedInitiator, hiddenPrograms]
  return (await Promise.all(checks.map((check) => check(files)))).filter((finding) => finding !== null)
}

/** Lists what is wrong with a new image, and what the machines would lose by upgrading to it. */
export async function upgradeWarnings(running: ImageFiles, next: ImageFiles): Promise<string[]> {
  const warnings = (await contentFindings(next)).map(findingText)
  if (!(await hasFile(running, SLOTS_SCRIPT))) return warnings
  const dropped = missingSettings(await readBootSettings(running), await readBootSettings(next))
  for (const path of dropped.persistent)
    warnings.push(
      `${path} is not persistent in the new image: its data stays in /usr/local/.state${path}, and returns with an image that lists the directory`,
    )
  if (dropped.kernelArguments.length > 0)
    warnings.push(`the new image drops these kernel arguments: ${dropped.kernelArguments.join(' ')}`)
  for (const name of ['k3s', 'k0s']) {
    if (!(await hasFile(running, `/usr/bin/${name}`)) || (await findProgram(next, name)) !== null) continue
    warnings.push(
      `the running image contains ${name}, but the new image does not: to add ${name}, name the new image in \`image.from\`, and run \`muster image build\``,
    )
  }
  return warnings
}
