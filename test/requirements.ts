/**
 * What a test can require beyond Node and the base system. Each requirement is a Vitest tag. A test whose
 * requirement is not met is skipped, and the summary counts it.
 */
import { existsSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { delimiter, join } from 'node:path'
import type { TestTagDefinition } from 'vitest/config'
import { installMissing, missingPackages } from '../lab/machines/packages.ts'
import { whyNoNamespaces } from '../lab/machines/privileges.ts'

/** Debian packages, each with a program that shows whether the package is installed. */
const PROGRAMS: Readonly<Record<string, string>> = {
  'busybox-static': 'busybox',
  curl: 'curl',
  dpkg: 'dpkg',
  e2fsprogs: 'mke2fs',
  git: 'git',
  iproute2: 'ip',
  python3: 'python3',
  restic: 'restic',
  systemd: 'systemd-analyze',
  'tinyproxy-bin': 'tinyproxy',
  'wireguard-tools': 'wg',
}

/** Root in a default container does not count, because it cannot create the lab's machines. */
export const IS_PRIVILEGED: boolean = whyNoNamespaces() === null

const isQuick = process.env.MUSTER_SUITE === 'quick'
if (IS_PRIVILEGED && isQuick)
  await installMissing('quick', console.error).catch((error: Error) => console.error(error.message))
const missing = IS_PRIVILEGED && isQuick ? missingPackages('quick').map(({ name }) => name) : []

const addresses = Object.values(networkInterfaces()).flat()
const hasNetwork = addresses.some((info) => info?.family === 'IPv4' && !info.internal)
const hasIpv6 = addresses.some((info) => info?.address === '::1')

const isOnPath = (program: string): boolean =>
  (process.env.PATH ?? '').split(delimiter).some((directory) => existsSync(join(directory, program)))

/** `skip: false` would override another tag of the same test, so a requirement that is met sets no option. */
const tag = (name: string, description: string, isMet: boolean): TestTagDefinition =>
  isMet ? { name, description } : { name, description, skip: true }

/** As root, the longer suites skip no test for a missing program, because their set-up installs it or fails. */
export const REQUIREMENTS: readonly TestTagDefinition[] = [
  missing.length > 0
    ? tag('root', `the Debian packages ${missing.join(', ')}`, false)
    : tag('root', 'root with permission to create namespaces, and /dev/net/tun', IS_PRIVILEGED),
  tag('network', 'a network interface with an IPv4 address', hasNetwork),
  tag('ipv6', 'IPv6 on the loopback interface', hasIpv6),
  ...Object.entries(PROGRAMS).map(([name, program]) =>
    tag(name, `${program} on the PATH (package ${name})`, (IS_PRIVILEGED && !isQuick) || isOnPath(program)),
  ),
]
