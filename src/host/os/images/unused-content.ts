/** Names the parts of an OS image that do not reach the machines. Such an image still works, so these are warnings. */
import {
  ALWAYS_PERSISTENT,
  isPersistent,
  keepsUnlistedDirectories,
  readBootSettings,
  SLOTS_SCRIPT,
} from './boot-settings.ts'
import { filesUnder, hasFile, type ImageFiles } from './image-files.ts'
import type { ImageConfig } from './oci.ts'

const DISPLAYED_NAMES_MAX = 5
/** Packages, build tools and Kairos leave files in these directories of /usr/local, but no programs or libraries. */
export const LOCAL_DATA_DIRECTORIES = ['cloud-config', 'etc', 'include', 'man', 'share', 'src']
/** finish.sh lists the files that each boot copies to the data partition, in the format of sha256sum. */
const COPIED_LIST = '/usr/share/muster/own-files.sha256'
/** The variables that base images, container engines and shells set, or that only a build needs. */
const BUILD_VARIABLE =
  /^(PATH|HOME|HOSTNAME|(OLD)?PWD|SHLVL|TERM|_|container|DEBIAN_FRONTEND|SOURCE_DATE_EPOCH|TRACE(PARENT|STATE)|(OTEL|BUILDKIT)_\w+)$/

const formatNames = (names: readonly string[]): string =>
  `${names.slice(0, DISPLAYED_NAMES_MAX).join(', ')}${names.length > DISPLAYED_NAMES_MAX ? ' and more' : ''}`

export async function fileWarnings(files: ImageFiles): Promise<string[]> {
  if (!(await hasFile(files, SLOTS_SCRIPT))) return []
  const warnings: string[] = []

  const localDirectories = LOCAL_DATA_DIRECTORIES.map((name) => `/usr/local/${name}`)
  const hiddenFiles = await uncopiedFiles(files, [...localDirectories, '/oem'])
  if (hiddenFiles.length > 0) {
    warnings.push(
      `machines will not see ${formatNames(hiddenFiles)}, because partitions are mounted on /usr/local and /oem: use /etc, /opt or /usr/share instead, and add CA certificates before \`muster image finish\``,
    )
  }

  const { persistent } = await readBootSettings(files)
  const dataDirectories = ALWAYS_PERSISTENT.filter((path) => path.startsWith('/var/lib/'))
  const copiedOnceFiles = await uncopiedFiles(files, [...persistent, ...dataDirectories])
  if (copiedOnceFiles.length > 0) {
    warnings.push(
      `upgrades will not add or update ${formatNames(copiedOnceFiles)}, because a persistent directory gets the image’s files only once: put files that must follow the image into /etc, /opt or /usr/share`,
    )
  }

  return warnings
}

/** Stops after the files that a warning shows, because reading a file system image is slow. */
async function uncopiedFiles(files: ImageFiles, directories: readonly string[]): Promise<string[]> {
  const copiedList = await files.text(COPIED_LIST)
  const paths: string[] = []
  for (const directory of directories) {
    for await (const path of filesUnder(files, directory)) {
      if (!copiedList.includes(`  ${path.slice(1)}\n`)) paths.push(path)
      if (paths.length > DISPLAYED_NAMES_MAX) return paths
    }
  }
  return paths
}

/** Shows only the names of the variables, because a value may be a secret. */
export function variableWarnings(names: readonly string[]): string[] {
  const runtimeVariables = names.filter((name) => !BUILD_VARIABLE.test(name))
  if (runtimeVariables.length === 0) return []
  return [
    `machines will not have the variables ${formatNames(runtimeVariables)}, because they ignore ENV: use \`Environment=\` in a systemd unit, or /etc/environment`,
  ]
}

/** Names the Dockerfile instructions that only a container engine applies. */
export async function instructionWarnings({ config }: ImageConfig, files: ImageFiles): Promise<string[]> {
  const warnings = variableWarnings((config?.Env ?? []).map((variable) => variable.replace(/=.*/s, '')))

  const { persistent } = await readBootSettings(files)
  const keptDirectories = (await keepsUnlistedDirectories(files)) ? [...persistent, '/var/lib'] : persistent
  const volumes = Object.keys(config?.Volumes ?? {}).filter((path) => !isPersistent(path, keptDirectories))
  if (volumes.length > 0) {
    warnings.push(
      `VOLUME does not make ${formatNames(volumes)} persistent: use \`muster image finish --persistent\``,
    )
  }

  const command = [...(config?.Entrypoint ?? []), ...(config?.Cmd ?? [])].join(' ')
  if (command !== '' && !/^(\S*\/)?(sh|bash|init|systemd)$/.test(command)) {
    warnings.push('machines do not run the image’s CMD or ENTRYPOINT: enable a systemd unit instead')
  }
  return warnings
}

/** Names the IDs that pass to another account, because /usr/lib/muster/follow-image cannot transfer every file. */
export async function accountWarnings(runningImage: ImageFiles, newImage: ImageFiles): Promise<string[]> {
  const changes: string[] = []
  for (const [kind, table] of Object.entries({ UID: '/etc/passwd', GID: '/etc/group' })) {
    const previousIds = await readAccountIds(runningImage, table)
    for (const [name, id] of await readAccountIds(newImage, table)) {
      if (previousIds.get(name) === id) continue
      const previousAccount = previousIds.keys().find((account) => previousIds.get(account) === id)
      if (previousAccount !== undefined) changes.push(`${kind} ${id} from ${previousAccount} to ${name}`)
      else if (previousIds.has(name)) changes.push(`${name} to ${kind} ${id}`)
    }
  }

  if (changes.length === 0) return []
  return [
    `the new image moves ${formatNames(changes)}. Homes and the directories that the image gives to an account stay with that account. Other files, such as those in /srv, keep their numeric owner, because they may be an app’s data: to avoid this, give the image’s accounts fixed IDs with \`useradd --uid\``,
  ]
}

async function readAccountIds(files: ImageFiles, table: string): Promise<Map<string, string>> {
  const rows = (await files.text(table)).matchAll(/^([^:\n]+):[^:\n]*:(\d+):/gm)
  return new Map(rows.map(([, name = '', id = '']) => [name, id]))
}
