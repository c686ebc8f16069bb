/** Finds and runs the external tools that build disk images. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type RunProgramOptions, runProgram } from '../../host/base/run-program.ts'
import { DiskError } from './errors.ts'

const PACKAGES_BY_TOOL = {
  tar: 'tar',
  mke2fs: 'e2fsprogs',
  sfdisk: 'fdisk',
  mformat: 'mtools',
  'grub-mkimage': 'grub-common',
} as const
export const INSTALLER_TOOLS = { cpio: 'cpio', xz: 'xz-utils' } as const
type Tool =
  keyof typeof PACKAGES_BY_TOOL | keyof typeof INSTALLER_TOOLS | 'mmd' | 'mcopy' | 'debugfs' | 'find'

export const GRUB_MODULES = '/usr/lib/grub'
const GRUB_PACKAGES: Readonly<Record<string, string>> = {
  'i386-pc': 'grub-pc-bin',
  'x86_64-efi': 'grub-efi-amd64-bin',
  'arm64-efi': 'grub-efi-arm64-bin',
}

/** Directories to search in addition to PATH, which often omits them for unprivileged users. */
const SYSTEM_DIRECTORIES = ['/usr/sbin', '/sbin']

export interface MissingDependency {
  readonly what: string
  readonly package: string
}

/**
 * Checks that the tools for building disk images are installed, and throws one error that lists all missing ones.
 * @param platforms the GRUB platforms whose modules are required
 * @param extraTools additional required binaries, mapped to their packages
 * @param missingDependencies dependencies that the caller has already found missing
 */
export function requireTools(
  platforms: readonly string[],
  extraTools: Readonly<Record<string, string>> = {},
  missingDependencies: readonly MissingDependency[] = [],
): void {
  const directories = [...(process.env.PATH ?? '').split(':'), ...SYSTEM_DIRECTORIES]
  process.env.PATH = [...new Set(directories)].join(':')

  const missingTools = Object.entries({ ...PACKAGES_BY_TOOL, ...extraTools }).filter(
    ([tool]) => !directories.some((directory) => existsSync(join(directory, tool))),
  )
  const missingPlatforms = platforms.filter(
    (platform) => !existsSync(join(GRUB_MODULES, platform, 'normal.mod')),
  )
  const missingNames = [
    ...missingTools.map(([tool]) => tool),
    ...missingPlatforms.map((platform) => `GRUB for ${platform}`),
  ]
  missingNames.push(...missingDependencies.map(({ what }) => what))
  if (missingNames.length === 0) return

  const packages = [
    ...missingTools.map(([, name]) => name),
    ...missingPlatforms.map((platform) => GRUB_PACKAGES[platform]),
  ]
  packages.push(...missingDependencies.map((dependency) => dependency.package))
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    `required programs are not installed: ${missingNames.join(', ')}`,
    `on Debian and Ubuntu: \`apt install ${[...new Set(packages)].join(' ')}\``,
  )
}

export async function runDiskTool(
  tool: Tool,
  args: readonly string[],
  options: Pick<RunProgramOptions, 'input' | 'signal'> = {},
): Promise<void> {
  const { ok, why: reason } = await runProgram(tool, args, {
    ...options,
    env: { LC_ALL: 'C', MTOOLS_SKIP_CHECK: '1' },
  })
  if (ok) return

  options.signal?.throwIfAborted()
  const output = reason.slice(-500)
  throw /No space left|Could not allocate block/.test(output)
    ? new DiskError(
        'MUSTER_E_DISK_SPACE',
        `${tool}: ${output}`,
        'free up disk space, or choose another location with --output',
      )
    : new DiskError(
        'MUSTER_E_DISK_FILE',
        `${tool} failed: ${output}`,
        'check the file named in the error, and check `dmesg` for disk errors',
      )
}
