import { expect, it } from 'vitest'
import { likelyDenial } from '../../../src/host/base/security-policy.ts'

const PROFILES = '/sys/kernel/security/apparmor/profiles'
const ROOT = { '/proc/self/status': 'Name:\tnode\nUid:\t0\t0\t0\t0' }
const CONTAINER = { ...ROOT, '/sys/module/apparmor/parameters/enabled': 'Y' }
const UBUNTU = { ...CONTAINER, [PROFILES]: 'wg (enforce)\ntar (enforce)\ncurl (complain)' }
const FEDORA = { ...ROOT, '/sys/fs/selinux/enforce': '1' }
const [EACCES, EPERM] = ['fopen: Permission denied', 'Cannot mknod: Operation not permitted']

it.each<[string, string, string, string, Record<string, string>]>([
  ['AppArmor', 'a program with an enforced profile', '/usr/bin/wg', EACCES, UBUNTU],
  ['AppArmor', 'a capability that the profile lacks', 'tar', EPERM, UBUNTU],
  ['AppArmor', 'wg in a container', 'wg', EACCES, CONTAINER],
  [
    'AppArmor',
    'a confined muster',
    'mount',
    EACCES,
    { ...CONTAINER, '/proc/self/attr/current': 'docker-default (enforce)' },
  ],
  ['SELinux', 'a program that may not start', 'etcd', 'spawn etcd EACCES', FEDORA],
  ['no module', 'a profile in complain mode', 'curl', EACCES, UBUNTU],
  ['no module', 'a program without a profile', 'ip', EACCES, UBUNTU],
  ['no module', 'a container without a capability', 'wg', EPERM, CONTAINER],
  ['no module', 'an unrelated error', 'wg', 'No such device', UBUNTU],
  [
    'no module',
    'an ordinary user',
    'tar',
    EACCES,
    { ...UBUNTU, '/proc/self/status': 'Uid:\t1000\t1000\t1000\t1000' },
  ],
  ['no module', 'permissive SELinux', 'wg', EACCES, { ...FEDORA, '/sys/fs/selinux/enforce': '0' }],
  ['no module', 'a kernel with neither AppArmor nor SELinux', 'wg', EACCES, ROOT],
])(
  'the check whether a Linux security module caused a permission error blames %s in the case of %s',
  (module, _, program, error, files) => {
    expect(likelyDenial(program, error, (path) => files[path] ?? null)?.module ?? 'no module').toBe(module)
  },
)
