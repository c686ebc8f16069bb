/**
 * Three real k3s servers start as a user's cluster does: without images, with all default add-ons, and on disks that
 * are 75 % full. They pull from a real registry. Each test builds on the last.
 */
import { statfsSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import * as z from 'zod'
import { ADDRESS, onePod } from '../../lab/bench/apps/shop.ts'
import { fillMirror, mirrorUrl, registriesYaml } from '../../lab/k3s/image-mirror.ts'
import {
  archivesFor,
  EXAMPLE_APP,
  prepareForAddOns,
  WITH_ADD_ONS,
  WITHOUT_METRICS,
} from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import { type LabHost, outputOf, pathOn } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { defined } from '../defined.ts'
import { type Cluster, createCluster, logged, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { callApi, TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

/** The image of an app with one replica, which only that replica's machine needs until a failover. */
const SINGLE_IMAGE = 'docker.io/lab/single:1'
const REPLICAS = {
  shop: 3,
  single: 1,
  traefik: 2,
  coredns: 2,
  'metrics-server': 1,
  'local-path-provisioner': 1,
}
const FILLER = `${DISK_PATH}/filler`
/** Large enough that k3s and its images add only two percentage points to the usage. */
const DISK_SIZE = '64G'
/** A status line with one of these labels, and its continuation lines, which have no label. */
const WARNING_BLOCK = /^(not up|at risk|no answer|pressure) +(.*(?:\n +.*)*)/gm

const PodList = z.object({
  items: z.array(
    z.object({
      metadata: z.object({ name: z.string(), deletionTimestamp: z.string().optional() }),
      spec: z.object({ nodeName: z.string().optional() }),
      status: z.object({
        conditions: z.array(z.object({ type: z.string(), status: z.string() })).optional(),
      }),
    }),
  ),
})

/** Returns an app with one replica that runs on `host` for as long as it can. */
function singleApp(host: LabHost): string {
  const onHost = { key: 'kubernetes.io/hostname', operator: 'In', values: [host.name] }
  const preferred = [{ weight: 100, preference: { matchExpressions: [onHost] } }]
  const affinity = { nodeAffinity: { preferredDuringSchedulingIgnoredDuringExecution: preferred } }
  return onePod('single')
    .replace(/image: \S+/, `image: ${SINGLE_IMAGE}`)
    .replace(/^( +)containers:/m, `$1affinity: ${JSON.stringify(affinity)}\n$&`)
}

/** Allocates a file so that this share of the machine's disk is used. The host's disk does not fill up. */
async function fillDisk(host: LabHost, share: number): Promise<void> {
  await outputOf(host.exec(['rm', '-f', FILLER]))
  // ext4 frees the blocks of a deleted file at its next commit.
  await outputOf(host.exec(['sync', '-f', DISK_PATH]))
  const { blocks, bfree, bavail, bsize } = statfsSync(pathOn(host, DISK_PATH))
  const used = blocks - bfree
  const bytes = Math.ceil(share * (used + bavail) - used) * bsize
  await outputOf(host.exec(['fallocate', '--length', String(bytes), FILLER]))
}

describeNeeds(['containerd', 'images'], 'a cluster that pulls all images from a registry', () => {
  let cluster: Cluster
  let servers: LabHost[]
  let registry: LabHost
  let client: LabHost
  /** The machine that runs metrics-server and the app with one replica, and later loses power. */
  let victim: LabHost

  const survivors = (): LabHost[] => servers.filter((host) => host !== victim)
  const anyServer = (): LabHost => defined(survivors()[0])
  const namesOf = (hosts: readonly LabHost[]): string[] => hosts.map(({ name }) => name)
  const muster = (...words: string[]) => outputOf(anyServer().muster(words, { timeoutMs: TIMEOUT_MS }))
  const kubectl = (line: string) =>
    outputOf(anyServer().exec([testedK3s.binary ?? '', 'kubectl', ...line.split(' ')]))
  const apply = (name: string, text: string) =>
    muster('app', 'apply', cluster.lab.share(`${name}.yaml`, text), '--yes')

  /** Repeats the check until it no longer throws. */
  async function eventually(what: string, check: () => Promise<unknown>): Promise<void> {
    const describe = async () => `${await muster('status')}\n${await kubectl('get pods -A -o wide')}`
    await until(what, () => check().then(() => true), { timeoutMs: TIMEOUT_MS, everyMs: 5_000, describe })
  }

  /** Returns the machines of the ready pods whose names start with `prefix`. */
  async function machinesOf(prefix: string): Promise<string[]> {
    const { items } = PodList.parse(JSON.parse((await callApi(anyServer(), 'GET', '/api/v1/pods')).text))
    return items
      .filter(({ metadata }) => metadata.name.startsWith(prefix) && metadata.deletionTimestamp === undefined)
      .filter(({ status }) =>
        status.conditions?.some(({ type, status }) => type === 'Ready' && status === 'True'),
      )
      .flatMap(({ spec }) => spec.nodeName ?? [])
      .sort()
  }

  async function warnings(): Promise<string[]> {
    const blocks = [...(await muster('status')).matchAll(WARNING_BLOCK)]
    return blocks.flatMap(([, label, text = '']) => text.split(/\n +/).map((line) => `${label} ${line}`))
  }

  const untilWarnings = (...expected: unknown[]) =>
    eventually('the status has the expected warnings', async () => expect(await warnings()).toEqual(expected))

  const untilAnswers = (site: string) =>
    eventually(`${site} answers at the shared address`, async () => {
      const request = [
        'curl',
        '-fsS',
        '--max-time',
        '5',
        '--header',
        `Host: ${site}.test`,
        `http://${ADDRESS}`,
      ]
      expect(await outputOf(client.exec(request))).toContain(`Welcome to the ${site}.`)
    })

  const untilHasImages = (host: LabHost, names: RegExp) =>
    eventually(`${host.name} has the images ${names}`, async () =>
      expect(await outputOf(host.exec([testedK3s.binary ?? '', 'crictl', 'images']))).toMatch(names),
    )

  async function startRegistry(): Promise<void> {
    const { directory } = cluster.lab
    const single = join(directory, 'single.tar')
    await writeImages(single, [{ names: [SINGLE_IMAGE], files: ['/usr/bin/busybox'], command: ['single'] }])
    const archives = [single, ...(await archivesFor(testedK3s.images ?? '', directory))]
    const serve = await fillMirror(join(directory, 'shared/mirror'), `${SHARED_PATH}/mirror`, archives)

    registry = await cluster.lab.addHost()
    registry.spawn(serve)
    await until('the registry answers', () =>
      outputOf(client.exec(['curl', '-fsS', `${mirrorUrl(registry.address)}/v2/`])),
    )
  }

  beforeAll(async () => {
    const args = WITH_ADD_ONS.filter((flag) => flag !== WITHOUT_METRICS)
    cluster = await createCluster({
      name: 'k3s-registry',
      hosts: 3,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      diskSize: DISK_SIZE,
      more: { address: ADDRESS },
      // Without the last flag, containerd would try Docker Hub itself once the registry is off.
      settings: { bin: testedK3s.binary, args: [...args, '--disable-default-registry-endpoint'] },
    })
    if (!cluster.lab.losesUnsynced)
      throw new Error('this test fills the machines’ disks, and needs loop devices')
    servers = [...cluster.lab.hosts]
    client = await cluster.lab.addHost()
    await startRegistry()

    const mirrors = cluster.lab.share('registries.yaml', registriesYaml(registry.address))
    for (const host of servers) {
      await prepareForAddOns(host)
      await outputOf(host.exec(['install', '-D', mirrors, '/etc/rancher/k3s/registries.yaml']))
      await fillDisk(host, 0.75)
    }
    await startAll(servers)
    await serversOf(cluster, servers)
  })
  afterAll(() => cluster?.lab.destroy())

  it('serves the manual’s example app at the shared address', async () => {
    await apply('shop', EXAMPLE_APP)
    await untilAnswers('shop')
  })

  it('runs metrics-server, which measures all machines', async () => {
    await eventually('`kubectl top` lists all machines', async () =>
      expect((await kubectl('top nodes')).match(/^\S+(?= +\d+m )/gm)).toEqual(namesOf(servers)),
    )
  })

  it('has Traefik’s and CoreDNS’ images on all machines, and nothing at risk', async () => {
    for (const host of servers) await untilHasImages(host, /coredns.*traefik/s)
    await untilWarnings()
  })

  it('names the full disk that keeps an image off a machine, and pre-pulls the image once space is freed', async () => {
    const [machine] = await machinesOf('metrics-server-')
    victim = defined(servers.find(({ name }) => name === machine))
    const full = defined(survivors()[1])
    const alone = `at risk ${victim.name} alone runs default/single`

    await fillDisk(full, 0.82)
    await apply('single', singleApp(victim))
    await untilWarnings(
      alone,
      `at risk default/single cannot move without the registry: images are missing on ${full.name}`,
      expect.stringMatching(`^at risk muster pre-pulls no images on ${full.name}, .* free some space$`),
    )
    await eventually('the leader has refused a pull', async () =>
      expect(servers.flatMap((host) => logged(host, 'image.not-pulled'))).toContainEqual(
        expect.objectContaining({ machine: full.name }),
      ),
    )

    await fillDisk(full, 0.75)
    await untilWarnings(alone)
    for (const host of survivors()) await untilHasImages(host, /lab\/single/)
  })

  it('moves the apps and add-ons off a machine that loses power while the registry is off', async () => {
    // The status does not report these images as missing, because no app depends on these add-ons to serve.
    for (const host of survivors()) await untilHasImages(host, /local-path-provisioner.*metrics-server/s)
    await cluster.lab.powerOff(registry)
    await cluster.lab.powerOff(victim)

    const remaining = namesOf(survivors())
    await eventually('all replicas are ready on the remaining machines', async () => {
      for (const [name, replicas] of Object.entries(REPLICAS)) {
        const machines = (await machinesOf(`${name}-`)).filter((machine) => remaining.includes(machine))
        expect(machines, name).toHaveLength(replicas)
      }
    })
    await untilAnswers('shop')
    await untilAnswers('single')
  })

  it('then has only the app with one replica at risk', async () => {
    await eventually('the status has no other risk', async () => {
      const risks = (await warnings()).filter((line) => line.startsWith('at risk'))
      expect(risks).toEqual([expect.stringMatching(/^at risk \S+ alone runs default\/single$/)])
    })
  })
})
