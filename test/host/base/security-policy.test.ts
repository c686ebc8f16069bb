import { expect, it } from 'vitest'
import { likelyDenial } from '../../../src/host/base/security-policy.ts'

const PROFILES = '/sys/kernel/security/apparmor/profiles'
const ROOT = { '/proc/self/status': 'Name:\tnode\nUid:\t0\t0\t0\t0' }
const CONTAINER = { ...ROOT, '/sys/module/apparmor/parameters/enabled': 'Y' }
const UBUNTU = { ...CONTAINER, [PROFILES]: 'wg (enforce)\ntar (enforce)\ncurl (complain)' }
const FEDORA = { ...ROOT, '/sys/fs/selinux/enforce': '1' }
const [EACCES, EPERM] = ['fopen: Permission denied', 'Cannot mknod: Operation not permitted']

it.each<[string, string, string, string, Record<string, string>]>([
  ['AppArmor', 'EACCES under an enforced AppArmor profile', '/usr/bin/wg', EACCES, UBUNTU],
  ['AppArmor', 'EPERM under an enforced AppArmor profile', 'tar', EPERM, UBUNTU],
  ['AppArmor', 'EACCES in a container, and the program is `wg`', 'wg', EACCES, CONTAINER],
  [
    'AppArmor',
    'EACCES while muster itself runs under an enforced profile',
    'mount',
    EACCES,
    { ...CONTAINER, '/proc/self/attr/current': 'docker-default (enforce)' },
  ],
  ['SELinux', 'EACCES on spawn in enforcing mode', 'etcd', 'spawn etcd EACCES', FEDORA],
  ['no module', 'EACCES under an AppArmor profile in complain mode', 'curl', EACCES, UBUNTU],
  ['no module', 'EACCES but has no AppArmor profile', 'ip', EACCES, UBUNTU],
  ['no module', 'EPERM in a container', 'wg', EPERM, CONTAINER],
  ['no module', 'an error that is not about permissions', 'wg', 'No such device', UBUNTU],
  [
    'no module',
    'EACCES as a non-root user',
    'tar',
    EACCES,
    { ...UBUNTU, '/proc/self/status': 'Uid:\t1000\t1000\t1000\t1000' },
  ],
  ['no module', 'EACCES (permissive SELinux)', 'wg', EACCES, { ...FEDORA, '/sys/fs/selinux/enforce': '0' }],
  ['no module', 'EACCES on a kernel with neither AppArmor nor SELinux', 'wg', EACCES, ROOT],
])(
  'muster’s check of Linux security modules blames %s if a program fails with %s',
  (module, _, program, error, files) => {
    expect(likelyDenial(program, error, (path) => files[path] ?? null)?.module ?? 'no module').toBe(module)
  },
)
