/** Boots three stock machines with identical user data. Set K3S_BIN and K3S_IMAGES to run pods on the real k3s. */
import { copyFileSync, cpSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect, it } from 'vitest'
import { stringify } from 'yaml'
import { installK3s } from '../../lab/k3s/install.ts'
import { k3sVersion } from '../../lab/k3s/release.ts'
import {
  archivesFor,
  CONTAINERD,
  CONTAINERD_PATH,
  EXAMPLE_APP,
  IMAGES_PATH,
  WITHOUT_METRICS,
} from '../../lab/k3s/with-add-ons.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import { commandsIn, fillPlaceholders, shownFile } from '../../lab/manual/pages.ts'
import { TOKEN } from '../config/config-files.ts'
import { FIRST_VERSION } from '../k3s/machines.ts'
import { testedK3s } from '../k3s/tested-program.ts'
import {
  expectCloudInitDone,
  kubectl,
  listeningPorts,
  PAGE,
  readyStatus,
  reboot,
  shell,
  useCloud,
  WAIT,
  withMetadataAt,
} from './helpers.ts'

const cloud = useCloud()
const UFW_RULES = commandsIn('docs/network.md').flatMap(({ text, place }) =>
  place === 'block' && text.startsWith('ufw ') ? text : [],
)
const images = testedK3s.binary === null ? null : testedK3s.images

/** @returns an /etc/default/muster with which muster downloads k3s from the lab's web server */
async function publishK3s(): Promise<string> {
  const { lab, origin } = cloud()
  copyFileSync(process.execPath, join(lab.directory, 'shared/node'))
  for (const name of ['etcd', 'etcdctl'])
    copyFileSync(`/usr/bin/${name}`, join(lab.directory, 'shared', name))
  const fake = { version: FIRST_VERSION, timeScale: 0.5, node: `${SHARED_PATH}/node` }
  const path = testedK3s.binary ?? (await installK3s(join(lab.directory, 'k3s'), fake))
  const version = testedK3s.binary === null ? FIRST_VERSION : await k3sVersion(path)
  const variables = Object.entries(await origin.publishK3s(path, version))
  return variables.map(([name, value]) => `${name}="${value}"\n`).join('')
}

/** Builds a cloud-config with the manual's firewall rules. */
async function cloudConfig(): Promise<string> {
  const { address } = cloud().origin.host
  return `#cloud-config\n${stringify({
    packages: ['ufw'],
    write_files: [
      { path: '/etc/default/muster', content: await publishK3s() },
      { path: CONTAINERD_PATH, content: CONTAINERD },
      // Without this, k3s would make CoreDNS forward to a public name server.
      { path: '/etc/resolv.conf', content: `nameserver ${address}\n` },
    ],
    runcmd: ['set -e', ...UFW_RULES, 'ufw --force enable'],
    muster: { token: TOKEN, distribution: { args: [WITHOUT_METRICS, '--kubelet-arg=fail-cgroupv1=false'] } },
  })}`
}

interface NodeList {
  readonly items: readonly {
    readonly metadata: { readonly uid: string }
    readonly status: { readonly conditions: readonly { readonly type: string; readonly status: string }[] }
  }[]
}

/** Waits until this machine sees three ready servers. @returns the IDs of the cluster and of Kubernetes' nodes */
async function clusterIdentity(machine: DebianMachine): Promise<unknown> {
  await expectCloudInitDone(machine)
  const { cluster, nodes } = await readyStatus(machine, 3)
  expect(nodes.map(({ role }) => role)).toEqual(['server', 'server', 'server'])
  const readyNodes = async (): Promise<string[] | false> => {
    const { items }: NodeList = JSON.parse(await kubectl(machine, 'get --raw /api/v1/nodes'))
    const ready = items.filter((node) =>
      node.status.conditions.some(({ type, status }) => type === 'Ready' && status === 'True'),
    )
    return ready.length === 3 && ready.map(({ metadata }) => metadata.uid)
  }
  return { cluster: cluster.id, nodes: await until('Kubernetes has three ready nodes', readyNodes, WAIT) }
}

async function expectFirewall(machine: DebianMachine): Promise<void> {
  expect(await shell(machine, 'ufw status verbose')).toMatch(/Status: active.*deny \(incoming\)/s)
  expect(await listeningPorts(machine)).toContain('6443/tcp')
  expect(await listeningPorts(machine)).not.toContain('4001/tcp')
  const { stderr } = await cloud().origin.host.exec([
    'curl',
    '-sSk',
    '--connect-timeout',
    '2',
    `https://${machine.address}:6443`,
  ])
  expect(stderr).toContain('curl: (28)')
}

/**
 * Checks that a pod reaches pods on all machines and a Service by name, but not the lab's web server, which
 * stands in for the metadata service.
 */
async function expectPodNetwork(machine: DebianMachine): Promise<void> {
  const pods = 'get pods -l app=shop --field-selector status.phase=Running'
  const get = (url: string): Promise<string> =>
    kubectl(
      machine,
      `exec $(k3s kubectl ${pods},spec.nodeName=${machine.name} -o name) -- busybox timeout 5 busybox wget -qO- ${url}`,
    )
  const reachesAll = async (): Promise<true> => {
    const addresses = (await kubectl(machine, `${pods} -o 'jsonpath={.items[*].status.podIP}'`)).split(' ')
    expect(new Set(addresses.map((address) => address.split('.')[2])).size).toBe(3)
    for (const host of [...addresses.map((address) => `${address}:8080`), 'shop.default.svc.cluster.local'])
      expect(await get(`http://${host}/`)).toContain('Welcome')
    return true
  }
  await until('pods reach each other', reachesAll, { ...WAIT, everyMs: 3_000 })
  const url = new URL('Packages', cloud().debianPackage.url).href
  await expect(get(url)).rejects.toThrow()
  await shell(machine, '/usr/local/sbin/install-muster rules delete')
  expect(await get(url)).toContain('Package: ')
}

it('three machines with the ufw firewall form a k3s cluster that keeps its identity after a reboot', async () => {
  // The fake k3s runs a real etcd.
  const customize = testedK3s.binary === null ? `ln -s ${SHARED_PATH}/etcd* /usr/bin` : ''
  const userData = withMetadataAt(await cloud().userData(await cloudConfig()), cloud().origin.host.address)
  const instance = { userData, machineId: '', customize }
  const machines = await Promise.all([
    cloud().create(instance),
    cloud().create(instance),
    cloud().create(instance),
  ])
  const [first] = machines
  // The lab has no container registry.
  for (const archive of images === null ? [] : await archivesFor(images, cloud().lab.directory))
    for (const machine of machines) cpSync(archive, machine.outside(join(IMAGES_PATH, basename(archive))))
  await Promise.all(machines.map((machine) => machine.switchOn()))

  const identity = await clusterIdentity(first)
  for (const machine of machines) expect(await clusterIdentity(machine)).toEqual(identity)
  await Promise.all(machines.map(expectFirewall))
  if (images !== null) {
    await kubectl(first, 'apply -f -', fillPlaceholders(EXAMPLE_APP, { ScheduleAnyway: 'DoNotSchedule' }))
    await expectPodNetwork(first)
  }

  await Promise.all(machines.map(reboot))
  for (const machine of machines) expect(await clusterIdentity(machine)).toEqual(identity)
  await Promise.all(machines.map(expectFirewall))
  if (images !== null) await expectPodNetwork(first)
})

it('cloned VMs with the same host name and machine ID form a cluster through a static peer address when multicast is blocked', async () => {
  const peer = cloud().origin.host.address.replace(/\d+$/, String(cloud().lab.hosts.length + 1))
  const block = fillPlaceholders(shownFile(PAGE, 'peers:'), {
    'muster1…': TOKEN,
    '10.0.0.11, 10.0.0.12': peer,
  })
  const runcmd = [
    'set -e',
    'iptables -I INPUT -d 224.0.0.0/4 -j DROP',
    'ip6tables -I INPUT -d ff02::fb -j DROP',
  ]
  const userData = await cloud().userData(
    `#cloud-config\n${stringify({ packages: ['iptables'], runcmd })}${block}  distribution: {kind: none}\n`,
  )
  const instance = { userData, hostName: 'debian', machineId: '0123456789abcdef'.repeat(2) }
  const machines = await Promise.all([1, 2, 3].map(() => cloud().boot(instance)))
  for (const machine of machines) {
    await expectCloudInitDone(machine)
    const names = (await readyStatus(machine, 3)).nodes.map(({ name }) => name)
    expect(new Set(names.filter((name) => name.startsWith('debian'))).size).toBe(3)
  }
})
