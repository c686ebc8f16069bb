/** Installs the Debian packages that a lab needs. */
import { accessSync, constants, existsSync, readFileSync } from 'node:fs'
import { delimiter, isAbsolute, join } from 'node:path'
import { execa } from 'execa'
import * as z from 'zod'

const PURPOSES = [
  'quick',
  'lab',
  'demo',
  'bench',
  'boot',
  'compose',
  'nemesis',
  'pods',
  'registry',
  'databases',
] as const
export type Purpose = (typeof PURPOSES)[number]

export interface DebianPackage {
  readonly name: string
  /** A command name or absolute path whose presence shows that the package is installed. */
  readonly tool: string
}

const List = z.object({
  packages: z.array(
    z.object({
      name: z.string(),
      tool: z.string(),
      arch: z.string().default(process.arch),
      for: z.array(z.enum(PURPOSES)),
    }),
  ),
})

const TOOL_DIRECTORIES = ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin']

export function hasTool(tool: string): boolean {
  if (isAbsolute(tool)) return existsSync(tool)
  return TOOL_DIRECTORIES.some((directory) => {
    try {
      accessSync(join(directory, tool), constants.X_OK)
      return true
    } catch {
      return false
    }
  })
}

export function packagesFor(purpose: Purpose): DebianPackage[] {
  const list = List.parse(JSON.parse(readFileSync(join(import.meta.dirname, 'packages.json'), 'utf8')))
  return list.packages.filter((item) => item.for.includes(purpose) && item.arch === process.arch)
}

export const missingPackages = (purpose: Purpose): DebianPackage[] =>
  packagesFor(purpose).filter(({ tool }) => !hasTool(tool))

/** After `su`, root's PATH lacks the sbin directories, whose programs both dpkg and the lab need. */
function completePath(): void {
  const directories = process.env.PATH?.split(delimiter) ?? []
  process.env.PATH = [...new Set([...directories, ...TOOL_DIRECTORIES])].join(delimiter)
}

/** The services that Debian starts automatically on installation, by package name. */
const SERVICES: Readonly<Record<string, string>> = {
  'etcd-server': 'etcd',
  prometheus: 'prometheus',
  'postgresql-15': 'postgresql',
  'docker-registry': 'docker-registry',
}

/**
 * Installs missing packages, puts their programs on the PATH, and disables the services that they start.
 * @throws with apt's output
 */
export async function installMissing(purpose: Purpose, say: (line: string) => void): Promise<void> {
  completePath()
  const missing = missingPackages(purpose)
  if (missing.length === 0) return
  const names = missing.map((item) => item.name)
  if (!hasTool('apt-get'))
    throw new Error(`there is no apt-get to install these Debian packages: ${names.join(', ')}`)
  say(`missing here: ${names.join(', ')}; installing with apt-get`)
  const apt = (args: readonly string[]) =>
    execa('apt-get', args, {
      all: true,
      stdin: 'ignore',
      reject: false,
      env: { DEBIAN_FRONTEND: 'noninteractive' },
    })
  const install = ['install', '-y', '--no-remove', '--no-install-recommends', ...names]
  let result = await apt(install)
  if (result.exitCode !== 0) {
    await apt(['update'])
    result = await apt(install)
  }
  if (result.exitCode !== 0) {
    const words = (result.all ?? '').split('\n').slice(-5).join('\n')
    throw new Error(`apt-get could not install ${names.join(', ')}:\n${words}`)
  }
  if (!existsSync('/run/systemd/system')) return
  for (const service of names.flatMap((name) => SERVICES[name] ?? [])) {
    say(`turning off the service ${service} that its package started`)
    await execa('systemctl', ['disable', '--now', service], { reject: false })
  }
}

// .ci/run executes this file with a list of purposes as its arguments.
if (import.meta.main)
  for (const purpose of z.array(z.enum(PURPOSES)).parse(process.argv.slice(2)))
    await installMissing(purpose, console.log)
