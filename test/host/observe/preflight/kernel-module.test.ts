import { mkdirSync, writeFileSync } from 'node:fs'
import { release } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { isKernelModuleMissing } from '../../../../src/host/base/system/kernel-modules.ts'
import { k3sDistro } from '../../../../src/host/distribution/k3s/k3s.ts'
import { kubernetesModuleProblems } from '../../../../src/host/observe/preflight/kernel-module.ts'
import { putFile, useEmptyDirectory } from '../../../directories.ts'
import { directoriesIn, k3sOrder, MACHINE } from '../../distribution/k3s/fixtures.ts'

const root = useEmptyDirectory()

const kernelWith = (builtIn: string, loadable: string): void => {
  const modules = join(root, 'lib/modules', release())
  putFile(join(modules, 'modules.builtin'), builtIn)
  writeFileSync(join(modules, 'modules.dep'), loadable)
}

it('the preflight check reports a kernel module as missing if it is not loaded, built in or loadable, but not if the kernel’s module lists are absent', () => {
  expect(isKernelModuleMissing('vxlan', root)).toBe(false)
  kernelWith('kernel/drivers/net/dummy.ko\n', 'kernel/drivers/net/veth.ko.xz:\n')
  expect(isKernelModuleMissing('vxlan', root)).toBe(true)
  mkdirSync(join(root, 'sys/module/vxlan'), { recursive: true })
  expect(isKernelModuleMissing('vxlan', root)).toBe(false)
})

it.each([
  ['built in', 'kernel/drivers/net/vxlan/vxlan.ko\n', ''],
  ['loadable', '', 'kernel/drivers/net/vxlan/vxlan.ko.zst: kernel/net/ipv4/udp_tunnel.ko.zst\n'],
])('a kernel module counts as available if it is %s', (_how, builtIn, loadable) => {
  kernelWith(builtIn, loadable)
  expect(isKernelModuleMissing('vxlan', root)).toBe(false)
})

it.each([
  ['ID="rocky"\nID_LIKE="rhel centos fedora"', 'kernel-modules-extra'],
  ['ID=ubuntu\nID_LIKE=debian', 'linux-modules-extra'],
])(
  'the preflight check lists the missing kernel modules that Kubernetes needs, and names the package to install on the OS with the os-release %j',
  async (system, name) => {
    kernelWith('kernel/fs/overlay.ko\nkernel/net/bridge.ko\n', 'kernel/drivers/net/veth.ko.xz:\n')
    putFile(join(root, 'etc/os-release'), system)
    const [problem] = await kubernetesModuleProblems(root)
    expect(problem?.message).toMatch(/needs: br_netfilter, .*xt_comment, .*nft_compat$/)
    expect(problem?.hint).toContain(`install ${name}-${release()}`)
  },
)

it.each([
  ['nft', '/nft_compat.ko'],
  ['legacy', '/ip_tables.ko'],
  [undefined, '/nft_compat.ko /ip_tables.ko'],
])('k3s starts with IPTABLES_MODE %s on a kernel with the modules %s', (mode, modules) => {
  kernelWith('', modules)
  const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
  const start = { machine: MACHINE, target: null, version: null, isNew: false }
  expect(distro.launch(k3sOrder(), start).environment.IPTABLES_MODE).toBe(mode)
})
