/** Builds installation hints for this machine's package manager. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { readTextOrNull } from '../files/read.ts'

interface PackageManager {
  /** Matches the distribution's IDs. The first matching package manager applies. */
  readonly osIdPattern: RegExp
  readonly install: string
  /** Whether installed packages appear only after a reboot. */
  readonly needsReboot?: true
  /** The packages whose names differ from Debian's. */
  readonly names: Readonly<Record<string, string>>
}

const SUSE_NAMES = { 'etcd-server': 'etcd', 'etcd-client': 'etcdctl', iptables: 'iptables-backend-nft' }
const PACKAGE_MANAGERS: readonly PackageManager[] = [
  { osIdPattern: /debian|ubuntu/, install: 'apt-get install', names: {} },
  {
    osIdPattern: /rhel|fedora|centos/,
    install: 'dnf install',
    names: { iproute2: 'iproute', 'etcd-server': 'etcd', 'etcd-client': 'etcd', iptables: 'iptables-nft' },
  },
  { osIdPattern: /micro/, install: 'transactional-update pkg install', needsReboot: true, names: SUSE_NAMES },
  { osIdPattern: /suse/, install: 'zypper install', names: SUSE_NAMES },
  { osIdPattern: /alpine/, install: 'apk add', names: { 'etcd-server': 'etcd', 'etcd-client': 'etcd-ctl' } },
  {
    osIdPattern: /\barch\b/,
    install: 'pacman -S',
    names: { 'etcd-server': 'etcd', 'etcd-client': 'etcd', iptables: 'iptables-nft' },
  },
]
/** These files exist on systems that boot from a read-only image. */
const IMAGE_MARKERS = ['run/cos', 'run/ostree-booted']

/** Returns the lines ID and ID_LIKE of os-release. */
export function distributionIds(root: string): string {
  const text =
    readTextOrNull(join(root, 'etc/os-release')) ?? readTextOrNull(join(root, 'usr/lib/os-release'))
  return text?.match(/^ID(_LIKE)?=.*/gm)?.join() ?? ''
}

/** @param packages the names of the packages in Debian */
export function installHint(packages: readonly string[], root = '/'): string {
  const ids = distributionIds(root)
  const manager = PACKAGE_MANAGERS.find((candidate) => candidate.osIdPattern.test(ids))
  const names = packages.map((name) => manager?.names[name] ?? name)

  if (IMAGE_MARKERS.some((path) => existsSync(join(root, path)))) {
    return `add ${names.join(', ')} to the OS image`
  }
  if (manager === undefined) return `install ${names.join(', ')}`

  const command = `run \`${manager.install} ${names.join(' ')}\`${manager.needsReboot ? ' and reboot' : ''}`
  return names.includes('restic') && /rhel|centos/.test(ids)
    ? `enable EPEL, which has restic, and ${command}`
    : command
}
