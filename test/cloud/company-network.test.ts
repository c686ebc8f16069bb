/**
 * Three stock Debian machines without iptables, behind a mandatory proxy, run apps during a k3s upgrade.
 * The test needs K3S_IMAGES, and K3S_BIN and K3S_BIN_NEXT in the layout of an official release.
 */
import { cpSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect, it } from 'vitest'
import { stringify } from 'yaml'
import { k3sVersion } from '../../lab/k3s/release.ts'
import {
  archivesFor,
  CONTAINERD,
  CONTAINERD_PATH,
  EXAMPLE_APP,
  IMAGES_PATH,
  TILL_APP,
  WITHOUT_METRICS,
} from '../../lab/k3s/with-add-ons.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import { TOKEN } from '../config/config-files.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { expectCloudInitDone, kubectl, readyStatus, shell, useCloud, WAIT } from './helpers.ts'

const ADDRESS = '10.77.0.100'
/** Only the proxy's host can resolve this name. */
const INTERNET = 'internet.example.test'
const LONG_WAIT = { timeoutMs: 1_200_000, everyMs: 5_000 }

/** Requests both apps twice a second until the file `stop` exists, and prints each HTTP status. */
const CLIENT = `until [ -e ${DISK_PATH}/stop ]; do
  curl -s -m 10 -w '%{http_code}\\n' -o /dev/null http://${ADDRESS}/ -o /dev/null http://${ADDRESS}/till/
  sleep 0.5
done`

/** Lists each container of the apps with its ID and its restart count. */
const containers = (machine: DebianMachine) =>
  kubectl(machine, "get pods --no-headers -o 'custom-columns=:..containerID,:..restartCount'")

describeNeeds(
  ['real', 'images', 'versions'],
  'three machines that have no iptables installed and use an HTTP proxy',
  () => {
    const cloud = useCloud()

    /** Serves the apps' image from a registry, and makes the registry and web server reachable only by the proxy. */
    async function startInternet(appImage: string) {
      const { lab, origin } = cloud()
      const registry = { version: '0.1', storage: { inmemory: {} }, http: { addr: '127.0.0.1:5000' } }
      writeFileSync(join(lab.directory, 'shared/registry.yaml'), stringify(registry))
      origin.host.spawn(['docker-registry', 'serve', `${SHARED_PATH}/registry.yaml`])
      const script = `echo 127.0.0.1 ${INTERNET} >>/etc/hosts
      echo 'table inet company { chain in { type filter hook input priority 0; iif eth0 tcp dport 8000 drop; }; }' | nft -f -
      skopeo copy --retry-times 5 --dest-tls-verify=false docker-archive:${appImage} docker://127.0.0.1:5000/library/busybox:1.37.0`
      expect(await origin.host.exec(['sh', '-ec', script], WAIT)).toMatchObject({ exitCode: 0 })
    }

    async function userData(proxy: string) {
      const { origin, debianPackage } = cloud()
      const byName = (text: string) => text.replace(origin.host.address, INTERNET)
      const release = await origin.publishK3s(
        testedK3s.binary ?? '',
        await k3sVersion(testedK3s.binary ?? ''),
      )
      const variables = Object.entries(release).map(([name, value]) => `${name}="${byName(value)}"\n`)
      const mirrors = { 'docker.io': { endpoint: [`http://${INTERNET}:5000`] } }
      const config = {
        write_files: [
          {
            path: '/etc/default/muster',
            content: `HTTP_PROXY=${proxy}\nHTTPS_PROXY=${proxy}\n${variables.join('')}`,
          },
          { path: '/etc/rancher/k3s/registries.yaml', content: stringify({ mirrors }) },
          { path: CONTAINERD_PATH, content: CONTAINERD },
          // Without this, k3s would make CoreDNS forward to a public name server.
          { path: '/etc/resolv.conf', content: `nameserver ${origin.host.address}\n` },
        ],
        muster: {
          token: TOKEN,
          address: ADDRESS,
          distribution: { args: [WITHOUT_METRICS, '--kubelet-arg=fail-cgroupv1=false'] },
        },
      }
      return await cloud().userData(`#cloud-config\n${stringify(config)}`, '--url', byName(debianPackage.url))
    }

    it('complete a k3s upgrade with no failed app request and no restart of an app container', async () => {
      const { lab, origin } = cloud()
      const [appImage = '', ...addOns] = await archivesFor(testedK3s.images ?? '', lab.directory)
      await startInternet(appImage)
      const proxy = await cloud().startProxy()
      const instance = { userData: await userData(proxy), machineId: '' }
      const machines = await Promise.all([
        cloud().create(instance),
        cloud().create(instance),
        cloud().create(instance),
      ])
      const [first] = machines
      for (const archive of addOns)
        for (const machine of machines) cpSync(archive, machine.outside(join(IMAGES_PATH, basename(archive))))
      await Promise.all(machines.map((machine) => machine.switchOn()))
      await Promise.all(machines.map(expectCloudInitDone))
      await readyStatus(first, 3)

      for (const [name, manifest] of Object.entries({ shop: EXAMPLE_APP, till: TILL_APP }))
        await shell(first, `cat >/root/${name}.yaml; muster app apply /root/${name}.yaml --yes`, manifest)
      const till = async () => (await origin.host.exec(['curl', '-fsm5', `http://${ADDRESS}/till/`])).stdout
      const pods = () => kubectl(first, 'get pods -A')
      const isSettled = async () => {
        const listed = await pods()
        const isChanging = /Terminating|Pending|Creating|0\/\d +Running/.test(listed)
        return !isChanging && (listed.match(/ traefik-/g)?.length ?? 0) >= 2 && (await till()) !== ''
      }
      await until('the apps and add-ons run', isSettled, { ...LONG_WAIT, describe: pods })
      const before = { containers: await containers(first), till: await till() }
      expect(before.containers.match(/containerd:/g)).toHaveLength(4)

      const next = await k3sVersion(testedK3s.next ?? '')
      await origin.publishK3s(testedK3s.next ?? '', next)
      const client = origin.host.exec(['sh', '-c', CLIENT], LONG_WAIT)
      await shell(first, `muster k3s upgrade ${next} --yes`)
      const isUpgraded = async () =>
        (await readyStatus(first, 3)).rollout?.state === 'done' &&
        (await kubectl(first, 'get nodes')).split(next).length === 4
      await until('the upgrade is done', isUpgraded, {
        ...LONG_WAIT,
        describe: () => shell(first, 'muster rollout status'),
      })
      await origin.host.exec(['touch', `${DISK_PATH}/stop`])

      const answers = (await client).stdout.split('\n')
      console.log(`${answers.length} requests during the upgrade`)
      expect.soft(answers.filter((status) => status !== '200')).toEqual([])
      expect.soft({ containers: await containers(first), till: await till() }).toEqual(before)
      expect.soft(await kubectl(first, 'get jobs,pods -A -o yaml')).not.toContain(new URL(proxy).host)
      for (const machine of machines) {
        const link = '! command -v iptables && readlink /var/lib/rancher/k3s/data/previous/bin/aux/iptables'
        expect(await shell(machine, link)).toMatch(/^xtables-/)
        expect(await machine.journal('--unit=muster')).not.toContain('datastore.repaired')
      }
    })
  },
)
