import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect } from 'vitest'
import * as z from 'zod'
import { releasesWithMissingFeature } from '../../src/core/kubernetes/releases.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { computeFileSha256 } from '../../src/host/base/files/checksum.ts'
import { DistributionNode, MANAGED_K3S, serverArguments } from './distribution-node.ts'
import { createMachines, type K3sMachines } from './machines.ts'
import { expectAirgapImage, writeAirgapArchive } from './objects.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

const DATA = '/var/lib/rancher/k3s'

const CUSTOM_SNAPSHOT_DIR = '/var/lib/snapshots'
const KUBEVIP = {
  eip: '10.77.0.200',
  interface: null,
  mode: 'manifest',
  version: 'v1.2.3',
  image: 'ghcr.io/kube-vip/kube-vip',
} as const

const LabelledNode = z.object({
  metadata: z.object({ labels: z.record(z.string(), z.string()) }),
  spec: z.object({ taints: z.array(z.object({ key: z.string(), effect: z.string() })).default([]) }),
})

describe('on a k3s server,', () => {
  let machines: K3sMachines
  let a: DistributionNode
  let archiveChecksum: string
  const sh = async (script: string): Promise<string> =>
    (await a.machine.host.exec(['sh', '-c', script])).stdout
  const config = (): Promise<string> => sh('cat /etc/rancher/k3s/config.yaml')

  const settings = (): KubernetesSettings => {
    const base = serverArguments('--disable=traefik', `--etcd-snapshot-dir=${CUSTOM_SNAPSHOT_DIR}`)
    return {
      ...base,
      server: { ...base.server, env: { K3S_TEST_MOTTO: 'one token' } },
      images: [{ name: 'airgap.tar', url: null, sha256: archiveChecksum }],
      registry: true,
      kubevip: KUBEVIP,
      rules: [
        {
          match: { names: ['node-*'], role: null },
          // No kubelet may set the second label itself.
          labels: { disk: 'ssd', 'node-role.kubernetes.io/storage': 'true' },
          taints: ['dedicated=storage:PreferNoSchedule'],
        },
        { match: { names: null, role: 'agent' }, labels: { wrong: 'role' }, taints: [] },
      ],
    }
  }

  beforeAll(async () => {
    machines = await createMachines('k3s-settings', 1)
    const sharedDir = join(machines.lab.directory, 'shelf')
    mkdirSync(sharedDir)
    a = new DistributionNode(machines.at(1), { ...MANAGED_K3S, sharedDir })
    const archive = join(machines.lab.directory, 'airgap.tar')
    await writeAirgapArchive(archive)
    archiveChecksum = await computeFileSha256(archive)
    await sh(`mkdir -p ${DATA}/agent/images; cp ${archive} ${DATA}/agent/images`)
    a.start().apply('initialise', { settings: settings() })
    await a.untilHealthy()
    a.apply('run', { settings: settings(), clusterId: a.facts?.clusterId ?? null })
    await a.untilReady()
  })
  afterAll(() => machines?.lab.destroy())

  itNeeds(
    [],
    'muster enables the embedded registry mirror, or reports k3s.old-release if the k3s version lacks that feature',
    async () => {
      if (releasesWithMissingFeature('registry', await a.machine.version()) !== null) {
        expect(await a.untilProblem('k3s.old-release')).toContain('no embedded registry')
        expect(await config()).not.toContain('embedded-registry')
        return
      }
      expect(await config()).toMatch(/^embedded-registry: true$/m)
      // The embedded registry mirror shares images only for the registries in this file.
      expect(await sh('cat /etc/rancher/k3s/registries.yaml')).toMatch(/^mirrors:\n {2}"\*": \{\}$/m)
    },
  )

  itNeeds(['node'], 'the configured environment variables reach k3s', async () => {
    // The real k3s overwrites /proc/PID/environ with its process title, but lists its K3S_ variables on the Node.
    const environment = testedK3s.has.includes('fake')
      ? await sh(`tr '\\0' '\\n' <"/proc/$(pgrep -o k3s-server)/environ"`)
      : await a.machine.raw('/api/v1/nodes/node-1')
    expect(environment).toMatch(/K3S_TEST_MOTTO\W+one token/)
  })

  itNeeds(
    ['node'],
    'label and taint rules are applied to the Node, including labels that a kubelet may not set',
    async () => {
      const node = async () =>
        LabelledNode.parse(JSON.parse((await a.machine.raw('/api/v1/nodes/node-1')) ?? '{}'))
      await a.machine.until('all its labels', async () => {
        const { labels } = (await node()).metadata
        return labels['node-role.kubernetes.io/storage'] === 'true'
      })
      const { metadata, spec } = await node()
      expect(metadata.labels).toMatchObject({ disk: 'ssd' })
      expect(metadata.labels).not.toHaveProperty('wrong')
      expect(spec.taints).toContainEqual(
        expect.objectContaining({ key: 'dedicated', effect: 'PreferNoSchedule' }),
      )
    },
  )

  itNeeds([], 'muster deploys kube-vip, and adds the virtual IP to the API server certificate', async () => {
    const manifest = await sh(`cat ${DATA}/server/manifests/muster-kube-vip.yaml`)
    expect(manifest).toContain('kind: DaemonSet')
    expect(manifest).toContain(`value: ${KUBEVIP.eip}`)
    const certificate = await sh(
      'echo | openssl s_client -connect 127.0.0.1:6443 2>/dev/null | openssl x509 -noout -ext subjectAltName',
    )
    expect(certificate).toContain(KUBEVIP.eip)
    const path = '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-vip'
    await a.machine.until('it is applied', async () => (await a.machine.raw(path))?.includes(KUBEVIP.eip))
  })

  itNeeds(
    [],
    'muster saves its own snapshots in k3s’ default directory even if the user configures another snapshot directory',
    async () => {
      const clusterId = a.facts?.clusterId ?? null
      a.apply('run', { settings: settings(), clusterId, snapshot: 'muster-1-abc' })
      await a.until('its snapshot', ({ snapshot }) => snapshot === 'muster-1-abc')
      expect(a.problemCodes()).toEqual([])
      expect(await sh(`ls ${DATA}/server/db/snapshots`)).toMatch(/^muster-1-abc-node-1-/m)
      expect(await sh(`ls ${CUSTOM_SNAPSHOT_DIR} 2>/dev/null`)).toBe('')
    },
  )

  itNeeds(['node'], 'the configured container image archives are imported into containerd', async () => {
    await expectAirgapImage(a.machine)
  })

  itNeeds(
    [],
    'switching kube-vip to static pod mode replaces kube-vip’s auto-deploy manifest with a static pod manifest',
    async () => {
      const kubevip = { ...KUBEVIP, mode: 'static-pod' } as const
      const clusterId = a.facts?.clusterId ?? null
      a.apply('run', { settings: { ...settings(), kubevip }, revision: 2, clusterId })
      await a.until('its new settings', ({ revision, ready }) => revision === 2 && ready)
      const pod = await sh(`cat ${DATA}/agent/pod-manifests/muster-kube-vip.yaml`)
      expect(pod).toContain('kind: Pod')
      expect(pod).toContain('path: /etc/rancher/k3s/k3s.yaml')
      expect(await sh(`ls ${DATA}/server/manifests`)).not.toContain('muster-kube-vip')
      if (!testedK3s.has.includes('node')) return
      const path = '/api/v1/namespaces/kube-system/pods/kube-vip-node-1'
      await a.machine.until('it runs', async () => (await a.machine.raw(path))?.includes(KUBEVIP.eip))
    },
  )

  itNeeds(
    [],
    '`replace_args` removes muster’s optional k3s settings, such as flannel-iface, but keeps node-ip and token-file',
    async () => {
      const plain = defaultKubernetesSettings()
      const server = { ...settings().server, replaceArgs: true, replaceEnv: true }
      const clusterId = a.facts?.clusterId ?? null
      a.apply('run', { settings: { ...plain, server }, revision: 3, clusterId })
      await a.until('its new settings', ({ revision, ready }) => revision === 3 && ready)
      const text = await config()
      expect(text).not.toMatch(/^(flannel-iface|flannel-backend|node-external-ip|embedded-registry):/m)
      expect(text).toMatch(/^node-ip: 10\.77\.0\.1$/m)
      expect(text).toMatch(/^token-file:/m)
    },
  )
})
