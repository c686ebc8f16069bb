/** Installs a network plugin from a Helm chart, on a server and an agent with the real k3s and without flannel. */
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { CONTAINERD_PATH, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { eventually, outputOf, TIMEOUT_MS } from '../../lab/recovery/site.ts'
import { cachedProgram } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { writeChart } from '../k3s/till-chart.ts'

/** Configures Debian's `ptp` plugin on each machine, as the DaemonSets of Calico and Cilium configure theirs. */
const PLUGIN = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: plugin}
spec:
  selector: {matchLabels: {app: plugin} }
  template:
    metadata: {labels: {app: plugin} }
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists}]
      volumes: [{name: config, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate} }]
      containers:
        - name: install
          image: docker.io/library/busybox:1.37.0
          volumeMounts: [{name: config, mountPath: /config}]
          command: [busybox, sh, -ec, 'echo "$0" >/config/plugin.conflist; exec busybox sleep 1d']
          args: ['{"cniVersion": "1.0.0", "name": "lab", "plugins": [{"type": "ptp", "ipMasq": true, "ipam": {"type": "host-local", "subnet": "{{ .Values.subnet }}", "routes": [{"dst": "0.0.0.0/0"}]} }]}']
`
const PLUGIN_BINARIES = "[plugins.'io.containerd.cri.v1.runtime'.cni]\nbin_dirs = ['/usr/lib/cni']\n"
const CHART = `${SHARED_PATH}/plugin-1.0.0.tgz`
const DNS_ADDRESS = '10.43.0.53'

const podOn = (node: string, name: string): string => `apiVersion: v1
kind: Pod
metadata: {name: ${name}, namespace: default}
spec:
  nodeSelector: {kubernetes.io/hostname: ${node}}
  containers: [{name: pod, image: 'docker.io/library/busybox:1.37.0', command: [busybox, sh, -c, 'busybox cat /etc/resolv.conf; exec busybox sleep 1d']}]
`

let lab: Lab
let server: LabHost
let agent: LabHost

const muster = (...words: string[]) => outputOf(server.muster(words, { timeoutMs: TIMEOUT_MS }))
const kubectl = (...words: string[]) => outputOf(server.exec([testedK3s.binary ?? '', 'kubectl', ...words]))

/** Starts an ordinary pod on the agent, and returns its address and its resolver configuration. */
async function startPod(name: string): Promise<{ address: string; resolver: string }> {
  await muster('app', 'apply', lab.share(`${name}.yaml`, podOn(agent.name, name)), '--yes', '--wait')
  return {
    address: await kubectl('get', 'pod', name, '-o', 'jsonpath={.status.podIP}'),
    resolver: await eventually('the pod has a log', () => kubectl('logs', name)),
  }
}

async function setUp(): Promise<void> {
  const program = await cachedProgram()
  const args = [...WITH_ADD_ONS, '--disable=traefik,servicelb,coredns,local-storage']
  const manifests = [
    { file: CHART, name: 'plugin', namespace: 'kube-system', values: 'subnet: 10.42.7.0/24' },
  ]
  lab = await createLab({
    name: 'plugin',
    hosts: 2,
    program,
    config: configuration({
      token: await newToken(program, 2),
      distribution: 'k3s',
      settings: {
        bin: testedK3s.binary,
        flannel: 'none',
        args,
        agent: { args: WITH_ADD_ONS.slice(1) },
        manifests,
      },
    }),
    ownDirectories: ['/etc', '/var/lib', '/var/log'],
  })

  const shared = join(lab.directory, 'shared')
  writeChart(join(shared, 'plugin'), 'plugin', '1.0.0', { 'templates/plugin.yaml': PLUGIN })
  await execa('tar', ['-czf', 'plugin-1.0.0.tgz', 'plugin'], { cwd: shared })
  await supplyAddOns(lab, testedK3s.images ?? '')
  for (const host of lab.hosts) {
    await outputOf(host.exec(['tee', '-a', CONTAINERD_PATH], { input: PLUGIN_BINARIES }))
    await host.startDaemon()
  }
}

describeNeeds(['containerd', 'images'], 'with the real k3s and `flannel: none`,', () => {
  beforeAll(setUp)
  afterAll(() => lab?.destroy())

  it('the chart in the cloud-config installs the network plugin, and an ordinary pod then starts', async () => {
    for (const host of lab.hosts) {
      const { role } = await eventually(`${host.name} is ready`, async () => {
        const self = (await host.status())?.self
        return self?.stage === 'ready' && self
      })
      if (role === 'server') server = host
      else agent = host
    }

    expect((await startPod('first')).address).toMatch(/^10\.42\.7\./)
  })

  it('`app apply` upgrades the plugin’s chart on the server’s own network', async () => {
    const values = lab.share('values.yaml', 'subnet: 10.42.8.0/24')
    await muster('app', 'apply', CHART, '--name', 'plugin', '--values', values, '--yes', '--wait')

    const job = ['-n', 'kube-system', 'get', 'job', 'helm-install-plugin']
    expect(await kubectl(...job, '-o', 'jsonpath={.spec.template.spec.hostNetwork}')).toBe('true')
    expect((await startPod('second')).address).toMatch(/^10\.42\.8\./)
  })

  it('after a rollout of --cluster-dns, new pods on the agent use the new name server', async () => {
    await muster(
      'config',
      'add',
      'distribution.args',
      `--cluster-dns=${DNS_ADDRESS}`,
      '--accept-downtime',
      '--yes',
    )
    await eventually('the rollout is done', async () => (await server.status())?.rollout?.state === 'done')

    expect((await startPod('third')).resolver).toContain(`nameserver ${DNS_ADDRESS}`)
  })
})
