/**
 * Reaches three real k3s servers behind a symmetric NAT with the real kubectl, helm (HELM_BIN) and ssh. KUBECTL_BIN
 * selects another kubectl than the one in k3s. Each test builds on the last.
 */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import {
  addOffice,
  REMOTE_SITE_CONFIG,
  RENDEZVOUS,
  remoteSiteTopology,
} from '../../lab/machines/remote-site.ts'
import { type Cluster, logged, startAll, statusOf } from '../e2e/cluster.ts'
import { createK3sCluster, serversOf } from '../k3s/clusters.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { succeeds } from '../k3s/volume-checks.ts'
import { leaveOut } from '../left-out.ts'

const NAME = 'with remote access to a site behind a symmetric NAT,'
const SERVERS = 3
const HELM = fileIn(process.env, 'HELM_BIN')
const SOON = { timeout: 60_000, interval: 200 }
const PASSWORD = 'correct-horse-battery'
const SSH =
  'ssh -F none -i id -p 2222 -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=known anna@127.0.0.1'

const SECRET = `apiVersion: v1
kind: Secret
metadata: {name: "{{ .Release.Name }}"}
stringData: {password: "{{ .Values.password }}"}`
const APP = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: ${/image: (\S+)/.exec(EXAMPLE_APP)?.[1]}
          command: [busybox, sh, -c, 'echo hello >/index.html; busybox httpd -p 8080 -h /; echo started; busybox sleep 1d; exit']
          ports: [{name: http, containerPort: 8080}]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: manual}, spec: {ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: external}, spec: {type: ExternalName, externalName: till.invalid}}
`

function scenario(): void {
  let cluster: Cluster
  let servers: readonly LabHost[]
  let site: Awaited<ReturnType<typeof addOffice>>
  const keys = { anna: '', reader: '' }

  /** Runs a script on the operators' computer, with this user's context and kubeconfig. */
  const as = (user: string, script: string, timeoutMs = 120_000): Promise<ExecResult> =>
    site.office.exec(['sh', '-ec', `cd; PATH=$HOME:${SHARED_PATH}:$PATH; ${script}`], {
      env: {
        ...site.env,
        HOME: DISK_PATH,
        MUSTER_CLUSTER: user,
        KUBECONFIG: `${DISK_PATH}/${user}.kubeconfig`,
      },
      timeoutMs,
    })

  let sessions = 0
  /** Starts a long-running command, and waits until it prints `ready`. */
  async function session(user: string, script: string, ready: string) {
    const name = `session-${sessions++}`
    const file = join(cluster.lab.directory, `host-${site.office.index}/disk`, name)
    const output = (): string => (existsSync(file) ? readFileSync(file, 'utf8') : '')
    let endedAt = Number.POSITIVE_INFINITY
    void as(user, `exec ${script} >${name} 2>&1`, 900_000).then(() => {
      endedAt = performance.now()
    })
    await expect.poll(output, SOON).toContain(ready)
    return { output, endedAt: () => endedAt }
  }
  const forwards = (host: LabHost) => logged(host, 'access.forward')

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-remote',
      hosts: SERVERS,
      expect: SERVERS,
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      settings: { args: WITH_ADD_ONS },
      topology: await remoteSiteTopology(SERVERS),
      more: REMOTE_SITE_CONFIG,
    })
    servers = [...cluster.lab.hosts]
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    site = await addOffice(cluster.lab)
    await startAll(servers)
    await serversOf(cluster, servers)
    await site.authorize(cluster.host(1))
    const { self } = await statusOf(cluster.host(1))
    const kubectl = fileIn(process.env, 'KUBECTL_BIN') ?? testedK3s.binary
    await succeeds(as('shop', `ln -s ${kubectl} kubectl; ln -s ${HELM} helm`))
    for (const user of ['anna', 'reader'] as const) {
      keys[user] = await succeeds(as('shop', `muster operator new ${user}.pem`))
      await succeeds(
        as('shop', `muster operator add ${keys[user]} --yes ${user === 'reader' ? '--read-only' : ''}`),
      )
      await succeeds(
        as(
          'shop',
          `muster context add ${user} --rendezvous ${RENDEZVOUS} --member ${self.id} --key ${user}.pem`,
        ),
      )
    }
    for (const user of ['shop', 'anna', 'reader'])
      await succeeds(as(user, 'muster kubeconfig --exec >$KUBECONFIG'))
  })
  afterAll(() => cluster?.lab.destroy())

  it('a remote user can deploy apps with kubectl and helm, and `kubectl auth whoami` shows that user’s operator key', async () => {
    expect(await succeeds(as('anna', 'muster kubectl auth whoami'))).toContain(
      `muster:${keys.anna}:root@${site.office.name}`,
    )
    const install = `kubectl apply --validate=false -f ${cluster.lab.share('app.yaml', APP)}
      mkdir -p chart/templates
      echo '{apiVersion: v2, name: till, version: 1.0.0}' >chart/Chart.yaml
      echo '${SECRET}' >chart/templates/secret.yaml
      helm install till chart --set password=${PASSWORD}
      helm get values till
      helm package chart
      echo "---
        {apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: job},
        spec: {valuesContent: 'password: ${PASSWORD}', chartContent: $(base64 -w0 till-1.0.0.tgz)}}" | kubectl apply -f -`
    expect(await succeeds(as('anna', install))).toContain(PASSWORD)
    await succeeds(as('anna', 'kubectl rollout status ds/web'))
  })

  it('a remote user can stream logs, run `kubectl exec` in a pod and reach a Service through `kubectl port-forward`', async () => {
    const pod = await succeeds(as('anna', 'kubectl get pods -l app=web -o name | tail -1'))
    const logs = await session('anna', `kubectl logs -f ${pod}`, 'started')
    const exec = await as(
      'anna',
      `echo later | muster kubectl exec -i ${pod} -- busybox sh -c 'busybox cat >/proc/1/fd/1; exit 7'`,
    )
    expect(exec.exitCode, exec.stderr).toBe(7)
    await expect.poll(logs.output, SOON).toContain('later')
    await session('anna', 'kubectl port-forward svc/web 8080:80', 'Forwarding from')
    expect(await succeeds(as('anna', 'curl -sS 127.0.0.1:8080'))).toBe('hello')
  })

  it('`muster forward` connects to a machine’s SSH port or a Service, but refuses an IP address or a Service without a pod selector', async () => {
    const machine = cluster.host(SERVERS)
    const input = await succeeds(as('anna', 'ssh-keygen -qt ed25519 -N "" -f id; cat id.pub'))
    const sshd = `mkdir -p /var/lib/anna/.ssh; cd /var/lib/anna; cat >.ssh/authorized_keys
      echo 'anna:*:4000:4000::/var/lib/anna:/bin/sh' >>/etc/passwd
      dropbearkey -t ed25519 -f host-key; dropbear -s -r $PWD/host-key -P $PWD/pid`
    await succeeds(machine.exec(['sh', '-ec', sshd], { input }))
    await session('anna', `muster forward ${machine.name}:22 --port 2222`, '127.0.0.1:2222')
    expect(await succeeds(as('anna', `${SSH} hostname`))).toBe(machine.name)
    expect(servers.flatMap(forwards)).toContainEqual(
      expect.objectContaining({
        key: keys.anna,
        by: `root@${site.office.name}`,
        target: `${machine.name}:22`,
      }),
    )
    await session('shop', 'muster forward svc/web:80 --port 8081', '127.0.0.1:8081')
    expect(await succeeds(as('shop', 'curl -sS 127.0.0.1:8081'))).toBe('hello')
    expect((await as('anna', `muster forward ${machine.address}:22`)).stderr).toContain(
      'has no machine named',
    )
    for (const service of ['manual', 'external'])
      expect((await as('anna', `muster forward svc/${service}:80`)).stderr).toContain('does not select pods')
  })

  it('a user with a reader key can read pods and logs, but not Secrets or Helm values', async () => {
    await succeeds(as('reader', 'kubectl wait --for=condition=complete job/helm-install-job --timeout=100s'))
    const visible = await succeeds(
      as(
        'reader',
        'kubectl get all,configmaps -A -o yaml; kubectl get events -o yaml; kubectl logs job/helm-install-job',
      ),
    )
    expect(visible).toContain('STATUS: deployed')
    for (const form of [PASSWORD, btoa(PASSWORD)]) expect(visible).not.toContain(form)
    const rules = await succeeds(as('reader', 'kubectl auth can-i --list'))
    expect(rules).toContain('pods/log')
    expect(rules).not.toMatch(/secrets|cattle\.io|delete|update|patch/)
    for (const command of [
      'kubectl get secrets',
      'kubectl get helmcharts',
      'kubectl get events -n kube-system',
      'helm get values till',
      'kubectl exec ds/web -- busybox true',
    ])
      expect((await as('reader', command)).stderr).toMatch(/forbidden/i)
    expect((await as('reader', 'muster forward svc/web:80')).stderr).toContain('with a read-only key')
  })

  it('`operator remove` ends the removed key’s kubectl and SSH sessions within 10 s, and leaves another key’s session open', async ({
    annotate,
  }) => {
    const other = await session('reader', 'kubectl logs -f ds/web', 'started')
    const open = [
      await session('anna', 'kubectl logs -f ds/web', 'started'),
      await session('anna', `${SSH} 'echo started; sleep 1d'`, 'started'),
    ]
    const start = performance.now()
    await succeeds(as('shop', `muster operator remove ${keys.anna} --yes`))
    const duration = (): number => Math.max(...open.map(({ endedAt }) => endedAt())) - start
    await expect.poll(duration, SOON).toBeLessThan(10_000)
    for (const { endedAt } of open) expect(endedAt()).toBeGreaterThan(start)
    await annotate(`the sessions ended after ${Math.round(duration())} ms`)
    expect((await as('anna', 'kubectl get --raw /version')).stderr).toContain('or was removed')
    expect(other.endedAt()).toBe(Number.POSITIVE_INFINITY)
  })

  it('a new remote command succeeds within 15 s after the server that the operator was connected to loses power', async ({
    annotate,
  }) => {
    const port = 2223
    await session(
      'shop',
      `muster forward ${cluster.host(SERVERS).name}:22 --port ${port}`,
      `127.0.0.1:${port}`,
    )
    await session('shop', 'kubectl logs -f ds/web', 'started')
    const before = servers.map((host) => forwards(host).length)
    const ssh = await session(
      'shop',
      `${SSH.replace('2222', String(port))} 'echo started; sleep 1d'`,
      'started',
    )
    const connectedServer = servers.find((host, index) => forwards(host).length !== before[index])
    if (connectedServer === undefined) throw new Error('no server logged the session')
    const start = performance.now()
    await cluster.lab.powerOff(connectedServer)
    expect(await succeeds(as('shop', 'kubectl get pods'))).toContain('web-')
    const duration = performance.now() - start
    await annotate(`kubectl answered ${Math.round(duration)} ms after the cut of ${connectedServer.name}`)
    expect(await succeeds(as('shop', 'curl -sS 127.0.0.1:8081'))).toBe('hello')
    await expect.poll(() => ssh.endedAt() - start, SOON).toBeLessThan(60_000)
    await annotate(`the SSH session ended after ${Math.round(ssh.endedAt() - start)} ms`)
    expect(duration).toBeLessThan(15_000)
  })
}

if (HELM === null) leaveOut(NAME, 'HELM_BIN')
else describeNeeds(['containerd', 'images'], NAME, scenario)
