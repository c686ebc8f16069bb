import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, it } from 'vitest'
import { defaultKubernetesSettings } from '../../../../../src/core/kubernetes/settings.ts'
import { checkCgroups } from '../../../../../src/host/distribution/kubernetes/machine/cgroups.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { k3sOrder, pathsIn } from '../../k3s/fixtures.ts'

const root = useEmptyDirectory()
beforeEach(() => {
  mkdirSync(join(root, 'groups/memory'), { recursive: true })
})

const checkUpgrade = (from: string, to: string, args: readonly string[] = []): Promise<void> => {
  const plain = defaultKubernetesSettings()
  const order = k3sOrder({ settings: { ...plain, server: { ...plain.server, args: [...args] } } })
  const distro = { paths: pathsIn(root), hasNode: () => true }
  return checkCgroups(order, { k3s: from }, { version: to }, distro, join(root, 'groups'))
}
const refusal = { problem: { code: 'k3s.no-cgroups', message: expect.stringContaining('v1.35.1+k3s1') } }

it('a machine with cgroup v1 refuses an upgrade to a Kubernetes release that requires cgroup v2', async () => {
  await expect(checkUpgrade('v1.34.3+k3s1', 'v1.35.1+k3s1')).rejects.toMatchObject(refusal)
  await expect(checkUpgrade('v1.33.3+k3s1', 'v1.34.1+k3s1')).resolves.toBeUndefined()
  // The machine already runs this minor version, so the user must have configured the kubelet elsewhere.
  await expect(checkUpgrade('v1.35.0+k3s1', 'v1.35.1+k3s1')).resolves.toBeUndefined()
  writeFileSync(join(root, 'groups/cgroup.controllers'), 'cpu memory\n')
  await expect(checkUpgrade('v1.34.3+k3s1', 'v1.35.1+k3s1')).resolves.toBeUndefined()
})

it('a machine with cgroup v1 accepts an upgrade to Kubernetes 1.35 if a kubelet flag or configuration file sets failCgroupV1 to false', async () => {
  const allowV1 = ['--kubelet-arg=fail-cgroupv1=false']
  await expect(checkUpgrade('v1.34.3+k3s1', 'v1.35.1+k3s1', allowV1)).resolves.toBeUndefined()
  const configurations = join(pathsIn(root).data, 'agent/etc/kubelet.conf.d')
  putFile(join(configurations, '00-defaults.conf'), 'failCgroupV1: true\n')
  await expect(checkUpgrade('v1.34.3+k3s1', 'v1.35.1+k3s1')).rejects.toMatchObject(refusal)
  writeFileSync(join(configurations, '10-mine.conf'), 'failCgroupV1: false\n')
  await expect(checkUpgrade('v1.34.3+k3s1', 'v1.35.1+k3s1')).resolves.toBeUndefined()
})
