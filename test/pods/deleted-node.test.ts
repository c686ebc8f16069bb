/** Changes in Kubernetes that stop a machine: its Node is deleted, or an admission webhook rejects k3s' requests. */
import { expect } from 'vitest'
import { eventually, type Shop, withShop } from '../../lab/bench/apps/shop.ts'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { findProgram } from '../../lab/machines/program.ts'
import { createCluster, logged, startAll, statusOf } from '../e2e/cluster.ts'
import { machineOf, serversOf } from '../k3s/clusters.ts'
import { itNeeds, testedK3s } from '../k3s/tested-program.ts'

const OUTAGE_MAX_MS = 120_000
const parts = { k3s: testedK3s.binary ?? '', images: testedK3s.images ?? '' }

/** A webhook whose Service does not exist. */
const WEBHOOK = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
  - name: check.policy.test
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    clientConfig: {service: {name: policy, namespace: default}}
    rules: [{apiGroups: [apiextensions.k8s.io], apiVersions: ['*'], operations: ['*'], resources: ['*']}]
`

const kubectl = (host: LabHost, words: string, input = '') =>
  outputOf(host.exec([parts.k3s, 'kubectl', ...words.split(' ')], { input, timeoutMs: 120_000 }))

/** Installs the webhook, restarts the server, and returns the hint that its status then shows. */
async function hintAfterRestart(lab: Shop['lab'], host: LabHost): Promise<string> {
  await kubectl(host, 'create -f -', WEBHOOK)
  await lab.powerOff(host)
  await lab.powerOn(host)
  await host.startDaemon()
  const { message, hint } = await eventually('the status names the webhook', async () =>
    (await statusOf(host)).problems.find(({ code }) => code === 'k3s.webhook'),
  )
  console.log(`${message}\n${hint}`)
  expect(hint).toContain('check.policy.test')
  return hint
}

itNeeds(
  ['real', 'containerd', 'images'],
  'with three servers, apps answer within two minutes of `kubectl delete node`, and the status names a webhook that stops k3s',
  async () => {
    await withShop({ program: await findProgram() }, parts, async (shop) => {
      await shop.open()
      const host = shop.serverCalled((await shop.machinesOf('app=till'))[0])
      const other = shop.machines.find((server) => server !== host) ?? host
      const deletedAt = Date.now()
      await kubectl(other, `delete node ${host.name} --wait=false`)
      await eventually('the server leaves etcd', () => logged(host, 'datastore.moved-aside').length > 0)
      await shop.untilWell()
      await shop.untilQuiet(Date.now(), 15_000)
      for (const site of shop.sites) {
        const outageMs = (shop.failuresSince(site, deletedAt).at(-1)?.at ?? deletedAt) - deletedAt
        console.log(`${site} answers again after ${outageMs} ms`)
        expect.soft(outageMs, site).toBeLessThan(OUTAGE_MAX_MS)
      }

      const hint = await hintAfterRestart(shop.lab, host)
      expect(await kubectl(other, /`kubectl (.+?)`/.exec(hint)?.[1] ?? '')).toContain('check.policy.test')
      await kubectl(other, 'delete validatingwebhookconfiguration policy')
      await shop.untilWell()
    })
  },
)

itNeeds(
  ['real', 'containerd', 'images'],
  'with one server, an agent’s pod answers within two minutes of `kubectl delete node`, and the manual’s steps remove a webhook that stops k3s',
  async ({ onTestFinished }) => {
    const cluster = await createCluster({
      name: 'deleted-node',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      settings: {
        bin: parts.k3s,
        args: [...WITH_ADD_ONS, '--disable=traefik'],
        agent: { args: WITH_ADD_ONS.filter((flag) => flag !== WITHOUT_METRICS) },
      },
    })
    onTestFinished(() => cluster.lab.destroy())
    await supplyAddOns(cluster.lab, parts.images)
    const [server, agent] = [cluster.host(1), cluster.host(2)]
    await startAll([server])
    await serversOf(cluster, [server])
    await startAll([agent])
    await serversOf(cluster, [server, agent])
    const api = machineOf(cluster, server)
    const pods = '/api/v1/namespaces/default/pods'
    const image = /image: (\S+)/.exec(EXAMPLE_APP)?.[1]
    const containers = [{ name: 'web', image, command: ['busybox', 'httpd', '-f', '-h', '/etc'] }]
    const pod = { metadata: { name: 'web' }, spec: { nodeName: agent.name, containers } }
    expect((await api.call('POST', pods, pod)).status).toBe(201)
    const answeringAddress = async (): Promise<string | null> => {
      const address: string | undefined = JSON.parse((await api.call('GET', `${pods}/web`)).text).status.podIP
      if (address === undefined) return null
      const { stdout } = await server.exec(['curl', '-s', '-m', '2', `http://${address}/hostname`])
      return stdout.trim() === 'web' ? address : null
    }
    const before = await eventually('the pod answers', answeringAddress)

    const deletedAt = Date.now()
    await kubectl(server, `delete node ${agent.name}`)
    await expect
      .poll(async () => (await answeringAddress()) ?? before, { timeout: OUTAGE_MAX_MS, interval: 1_000 })
      .not.toBe(before)
    console.log(`the agent’s pod answers again after ${Date.now() - deletedAt} ms`)

    await hintAfterRestart(cluster.lab, server)
    const input =
      'kube-apiserver-arg+: ["disable-admission-plugins=ValidatingAdmissionWebhook,MutatingAdmissionWebhook"]'
    const script =
      'mkdir -p /etc/rancher/k3s/config.yaml.d; cat >/etc/rancher/k3s/config.yaml.d/no-webhooks.yaml'
    await outputOf(server.exec(['sh', '-ec', script], { input }))
    await server.untilStatus('k3s stays up', ({ self }) => self.stage === 'ready', 180_000)
    await kubectl(server, 'delete validatingwebhookconfiguration policy')
  },
)
