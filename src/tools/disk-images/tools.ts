/** Finds and runs the external programs that build disk images. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { type RunProgramOptions, runProgram } from '../../host/base/run-program.ts'
import { DiskError } from './errors.ts'

const TOOLS = {
  tar: 'tar',
  mke2fs: 'e2fsprogs',
  sfdisk: 'fdisk',
  mformat: 'mtools',
  'grub-mkimage': 'grub-common',
} as const
export const INSTALLER_TOOLS = { cpio: 'cpio', xz: 'xz-utils' } as const
type Tool = keyof typeof TOOLS | keyof typeof INSTALLER_TOOLS | 'mmd' | 'mcopy' | 'debugfs' | 'find'

export const GRUB_MODULES = '/usr/lib/grub'
const GRUB_PACKAGES: Readonly<Record<string, string>> = {
  'i386-pc': 'grub-pc-bin',
  'x86_64-efi': 'grub-efi-amd64-bin',
  'arm64-efi': 'grub-efi-arm64-bin',
}

/** Directories to search in addition to PATH, which often omits them for unprivileged users. */
const SYSTEM_DIRECTORIES = ['/usr/sbin', '/sbin']

export interface Lack {
  readonly what: string
  readonly package: string
}

/**
 * Checks that the tools for building disk images are installed, and throws one error that lists all missing ones.
 * @param platforms the GRUB platforms whose modules are required
 * @param more additional required programs, mapped to their packages
 * @param lacks dependencies that the caller has already found missing
 */
export function needTools(
  platforms: readonly string[],
  more: Readonly<Record<string, string>> = {},
  lacks: readonly Lack[] = [],
): void {
  const directories = [...(process.env.PATH ?? '').split(':'), ...SYSTEM_DIRECTORIES]
  process.env.PATH = [...new Set(directories)].join(':')
  const tools = Object.entries({ ...TOOLS, ...more }).filter(
    ([tool]) => !directories.some((directory) => existsSync(join(directory, tool))),
  )
  const grub = platforms.filter((platform) => !existsSync(join(GRUB_MODULES, platform, 'normal.mod')))
  const missing = [...tools.map(([tool]) => tool), ...grub.map((platform) => `GRUB for ${platform}`)]
  missing.push(...lacks.map(({ what }) => what))
  if (missing.length === 0) return
  const packages = [...tools.map(([, name]) => name), ...grub.map((platform) => GRUB_PACKAGES[platform])]
  packages.push(...lacks.map((lack) => lack.package))
  throw new DiskError(
    'MUSTER_E_DISK_TOOLS',
    `required programs are not installed: ${missing.join(', ')}`,
    `on Debian and Ubuntu: \`apt install ${[...new Set(packages)].join(' ')}\``,
  )
}

export async function runDiskTool(
  tool: Tool,
  args: readonly string[],
  options: Pick<RunProgramOptions, 'input' | 'signal'> = {},
): Promise<void> {
  const { ok, why } = await runProgram(tool, args, {
    ...options,
    env: { LC_ALL: 'C', MTOOLS_SKIP_CHECK: '1' },
  })
  if (ok) return
  options.signal?.throwIfAborted()
  const output = why.slice(-500)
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
